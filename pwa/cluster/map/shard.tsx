// One shard of the map. Its members and links are ordinary lists, which the styles place over the drawing, so
// that screen readers get everything that it shows.

import { Icon } from '../../components/icon.tsx'
import type { Instance } from '../../model/cluster.ts'
import { layoutOf, type MapLink, mapLinksOf } from '../../model/cluster-map.ts'
import { sumOf } from '../../model/history.ts'
import { problemsOf } from '../replica.tsx'
import { clusterMessages, formatNumber } from '../state/language.ts'
import { homeShard, shardList } from '../state/watch.ts'
import { Member } from './member.tsx'
import { Pulse } from './pulse.tsx'

/** With more members, the cards are smaller, and good links have no label. */
const MAX_MEMBERS_WITH_LABELS = 4
/** The width of a card if there is enough space, as a fraction of the map's width. */
const CARD_WIDTH = 0.38
const ENTRIES_FOR_TWO_DOTS = 4

type Props = { id: number; members: readonly Instance[]; isOnlyShard: boolean }

export function ShardPanel({ id, members, isOnlyShard }: Props) {
  const t = clusterMessages.value
  const isHome = id === homeShard.value
  const { positions, rowCount, maxCardWidth } = layoutOf(members.length)
  const links = mapLinksOf(members)
  const totalRate = sumOf(members.map(({ announcesPerSecond }) => announcesPerSecond ?? 0))
  const pointOf = (i: number) => [`${100 * positions[i]!.x}%`, `${100 * positions[i]!.y}%`] as const
  const leader = members.findIndex(({ role }) => role === 'leader')
  return (
    <section class="panel shard" data-dense={members.length > MAX_MEMBERS_WITH_LABELS}>
      <div class="panel-title">
        <h2>{isOnlyShard ? t.map.tracker : t.shardTitle(id)}</h2>
        <Summary id={id} leader={members[leader]} links={links} />
      </div>
      <div
        class="ring-area"
        style={{ '--rows': rowCount, '--max-card-width': `${100 * Math.min(CARD_WIDTH, maxCardWidth)}cqw` }}
      >
        <div class="drawing" aria-hidden="true">
          <svg aria-hidden="true">
            {links.map(({ ends, state }) => {
              const [[x1, y1], [x2, y2]] = [pointOf(ends[0]), pointOf(ends[1])]
              const line = { x1, y1, x2, y2 }
              return (
                <line key={ends.join()} {...line} data-state={state} data-leader={ends.includes(leader)} />
              )
            })}
          </svg>
          {links.map(({ ends, state }) => {
            if (!ends.includes(leader) || state === 'silent') return null
            const follower = ends[0] === leader ? ends[1] : ends[0]
            return (
              <Pulse
                key={ends.join()}
                count={members[follower]!.appliedIndex}
                unit={ENTRIES_FOR_TWO_DOTS}
                from={pointOf(leader)}
                to={pointOf(follower)}
              />
            )
          })}
        </div>
        <ul aria-label={isHome ? t.replicas : t.shardTitle(id)}>
          {members.map((one, i) => (
            <Member key={one.name} one={one} members={members} totalRate={totalRate} at={pointOf(i)} />
          ))}
        </ul>
        {links.length > 0 && (
          <ul class="links" aria-label={isHome ? t.map.links : t.map.linksOfShard(id)}>
            {links.map((link) => {
              const [one, other] = [positions[link.ends[0]]!, positions[link.ends[1]]!]
              const middle = { left: `${50 * (one.x + other.x)}%`, top: `${50 * (one.y + other.y)}%` }
              const names = link.ends.map((i) => members[i]!.name)
              return (
                <li
                  class="link"
                  key={names.join()}
                  data-link={names.join(' ')}
                  data-state={link.state}
                  style={middle}
                >
                  <span class="visually-hidden">{t.map.linkBetween(names[0]!, names[1]!)} </span>
                  <LinkLabel {...link} />
                </li>
              )
            })}
          </ul>
        )}
      </div>
      {members.flatMap((one) =>
        problemsOf(one).map((text) => (
          <p key={`${one.name} ${text}`} class="member-problem with-icon">
            <Icon name="trouble" />
            <span>{text.includes(one.name) ? text : `${one.name}: ${text}`}</span>
          </p>
        )),
      )}
    </section>
  )
}

function LinkLabel({ state, roundTripMs }: MapLink) {
  return (
    <>
      {state !== 'good' && state !== 'unknown' && <Icon name={state === 'silent' ? 'close' : 'trouble'} />}
      <span class={state === 'good' ? 'visually-hidden' : 'link-text'}>
        {clusterMessages.value.linkStates[state]}
      </span>{' '}
      {roundTripMs !== null && <span class="link-text">{formatRoundTrip(roundTripMs)}</span>}
    </>
  )
}

/** The shard's figures. They need a leader, because only its view is current. */
function Summary({ id, leader, links }: { id: number; leader: Instance | undefined; links: MapLink[] }) {
  const t = clusterMessages.value.map
  if (!leader) return null
  const { peers = 0 } = shardList.value?.shards?.find((shard) => (shard.id ?? 0) === id) ?? {}
  const commitIndex = leader.status?.raft?.commitIndex ?? leader.appliedIndex
  const good = links.filter(({ state }) => state === 'good')
  const slowestMs = Math.max(...good.map(({ roundTripMs }) => roundTripMs!))
  const isDense = links.some(({ ends }) => ends[1] >= MAX_MEMBERS_WITH_LABELS)
  const facts = [
    t.peers(formatNumber(Number(peers))),
    leader.term !== null && t.term(leader.term),
    commitIndex !== null && t.commitIndex(formatNumber(Number(commitIndex))),
    isDense && t.goodLinks(good.length, links.length),
    isDense && good.length > 0 && t.slowestLink(formatRoundTrip(slowestMs)),
  ]
  return <p>{facts.filter(Boolean).join(' · ')}</p>
}

function formatRoundTrip(ms: number): string {
  return `${formatNumber(ms, ms < 10 ? 1 : 0)} ms`
}
