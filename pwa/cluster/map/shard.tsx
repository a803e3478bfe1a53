// One shard of the map. Its members and links are ordinary lists, which the styles place over the drawing, so
// that screen readers get everything that it shows.

import { Icon } from '../../components/icon.tsx'
import type { Instance } from '../../model/cluster.ts'
import { commitIndexOf, layoutOf, type MapLink, mapLinksOf, type Position } from '../../model/cluster-map.ts'
import { clusterMessages, formatNumber } from '../state/language.ts'
import { homeShard, shardList } from '../state/watch.ts'
import { Member } from './member.tsx'
import { Pulse } from './pulse.tsx'

/** With more members, the cards are smaller, and good links have no label. */
const MAX_MEMBERS_WITH_LABELS = 4
/** The width of a card if there is enough space, as a fraction of the map's width. */
const CARD_WIDTH = 0.41
const ENTRIES_FOR_TWO_DOTS = 4

type Shard = {
  readonly id: number
  readonly members: readonly Instance[]
  readonly positions: readonly Position[]
  readonly links: readonly MapLink[]
  readonly isDense: boolean
}

export function ShardPanel({ id, members, title }: Pick<Shard, 'id' | 'members'> & { title: string }) {
  const t = clusterMessages.value
  const { positions, rowCount, maxCardWidth } = layoutOf(members.length)
  const isDense = members.length > MAX_MEMBERS_WITH_LABELS
  const shard = { id, members, positions, links: mapLinksOf(members), isDense }
  return (
    <section class={isDense ? 'panel shard dense' : 'panel shard'}>
      <div class="panel-title">
        <h2>{title}</h2>
        <Summary {...shard} />
      </div>
      <div
        class="ring-area"
        style={{ '--rows': rowCount, '--max-card-width': `${100 * Math.min(CARD_WIDTH, maxCardWidth)}cqw` }}
      >
        <Drawing {...shard} />
        <ul aria-label={id === homeShard.value ? t.replicas : t.shardTitle(id)}>
          {members.map((one, i) => (
            <Member key={one.name} one={one} members={members} at={styleAt(positions[i]!)} />
          ))}
        </ul>
        {shard.links.length > 0 && <Links {...shard} />}
      </div>
    </section>
  )
}

/** The shard's figures. They need a leader, because only its view is current. */
function Summary({ id, members, links, isDense }: Shard) {
  const t = clusterMessages.value.map
  const leader = members.find(({ role }) => role === 'leader')
  const listed = shardList.value?.shards?.find((shard) => (shard.id ?? 0) === id)
  if (!leader) return <p />
  const commitIndex = commitIndexOf(members)
  const good = links.filter(({ state }) => state === 'good')
  const slowestMs = Math.max(...good.map(({ roundTripMs }) => roundTripMs!))
  const facts = [
    listed?.leader && t.peers(formatNumber(Number(listed.peers ?? 0))),
    leader.term !== null && t.term(leader.term),
    commitIndex > 0 && t.commitIndex(formatNumber(commitIndex)),
    isDense && t.goodLinks(good.length, links.length),
    isDense && good.length > 0 && t.slowestLink(formatRoundTrip(slowestMs)),
  ]
  return <p>{facts.filter(Boolean).join(' · ')}</p>
}

/** The lines of the links, with dots for the entries that the leader's followers have applied. */
function Drawing({ members, positions, links }: Shard) {
  const leader = members.findIndex(({ role }) => role === 'leader')
  const followers = links
    .filter(({ ends, state }) => ends.includes(leader) && state !== 'silent')
    .map(({ ends }) => ends.find((end) => end !== leader)!)
  return (
    <div class="drawing">
      <svg aria-hidden="true">
        {links.map(({ ends, state }) => {
          const [from, to] = [styleAt(positions[ends[0]]!), styleAt(positions[ends[1]]!)]
          const line = { x1: from.left, y1: from.top, x2: to.left, y2: to.top }
          return <line key={ends.join()} {...line} data-state={state} data-leader={ends.includes(leader)} />
        })}
      </svg>
      {followers.map((i) => (
        <Pulse
          key={`${leader} ${i}`}
          count={members[i]!.appliedIndex}
          unit={ENTRIES_FOR_TWO_DOTS}
          from={positions[leader]!}
          to={positions[i]!}
        />
      ))}
    </div>
  )
}

/** The label in the middle of each link. */
function Links({ id, members, positions, links, isDense }: Shard) {
  const t = clusterMessages.value
  return (
    <ul class="links" aria-label={id === homeShard.value ? t.map.links : t.map.linksOfShard(id)}>
      {links.map(({ ends: [i, k], state, roundTripMs }) => {
        const [one, other] = [members[i]!, members[k]!]
        const [from, to] = [positions[i]!, positions[k]!]
        const isFaulty = state !== 'good' && state !== 'unknown'
        // Among many links, those of an unreachable member would hide a fault of the network.
        const isDrawn = !isDense || (isFaulty && one.role !== 'lost' && other.role !== 'lost')
        return (
          <li
            key={`${i} ${k}`}
            class={isDrawn ? 'link' : 'visually-hidden'}
            data-link={`${one.name} ${other.name}`}
            data-state={state}
            style={styleAt({ x: (from.x + to.x) / 2, y: (from.y + to.y) / 2 })}
          >
            <span class="visually-hidden">{t.map.linkBetween(one.name, other.name)} </span>
            {isFaulty && <Icon name={state === 'silent' ? 'close' : 'trouble'} />}
            <span class={state === 'good' ? 'visually-hidden' : 'link-text'}>{t.linkStates[state]}</span>{' '}
            {roundTripMs !== null && <span class="link-text">{formatRoundTrip(roundTripMs)}</span>}
          </li>
        )
      })}
    </ul>
  )
}

function styleAt({ x, y }: Position) {
  return { left: `${100 * x}%`, top: `${100 * y}%` }
}

function formatRoundTrip(ms: number): string {
  return `${formatNumber(ms, ms < 10 ? 1 : 0)} ms`
}
