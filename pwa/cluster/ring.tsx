// The ring of a sharded deployment: each shard's arcs, leader and load, and the migrations in progress. The
// table has everything that the drawing shows.

import type { ListShardsResponseJson, ShardJson } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { SLOT_COUNT } from '@skep/wire/tracker/health.ts'
import { ringEn } from '../locales/ring-en.ts'
import { ringEs } from '../locales/ring-es.ts'
import { language } from '../state/preferences.ts'
import { formatNumber } from './state/language.ts'
import { shardList } from './state/watch.ts'
import './ring.css'

function ringMessages() {
  return language.value === 'es' ? ringEs : ringEn
}

/** Steps of the golden angle keep the hues of neighboring shard numbers far apart. */
function colorOf(shard: number) {
  return { '--hue': (70 + shard * 137.5) % 360 }
}

export function Ring() {
  const list = shardList.value
  if (!list) return null
  return (
    <section class="shard-ring" aria-labelledby="shard-ring-title">
      <h2 id="shard-ring-title">{ringMessages().title}</h2>
      <div class="shard-ring-parts">
        <RingDrawing list={list} />
        <div>
          <ShardTable shards={list.shards!.filter(({ phase }) => phase !== 'SHARD_PHASE_REMOVED')} />
          <Migrations list={list} />
        </div>
      </div>
    </section>
  )
}

/** Draws one path for each shard, along the slots that `shardsBySlot` gives it. */
function Arcs({ shardsBySlot, radius }: { shardsBySlot: readonly (number | undefined)[]; radius: number }) {
  const pointAt = (slot: number): string => {
    const angle = (2 * Math.PI * slot) / SLOT_COUNT
    return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`
  }
  const paths = new Map<number, string>()
  for (const [slot, shard] of shardsBySlot.entries()) {
    if (shard === undefined) continue
    const start = shardsBySlot[slot - 1] === shard ? '' : `M${pointAt(slot)}`
    paths.set(shard, `${paths.get(shard) ?? ''}${start}L${pointAt(slot + 1)}`)
  }
  return (
    <>
      {[...paths].map(([shard, path]) => (
        <path key={shard} d={path} style={colorOf(shard)} />
      ))}
    </>
  )
}

function RingDrawing({ list: { slotOwners = [], pendingMoves = [] } }: { list: ListShardsResponseJson }) {
  const targets: (number | undefined)[] = []
  for (const { to = 0, slots = [] } of pendingMoves) for (const slot of slots) targets[slot] = to
  const t = ringMessages()
  return (
    <svg viewBox="-100 -100 200 200" role="img" aria-label={t.drawing}>
      <g stroke-width="20">
        <Arcs shardsBySlot={slotOwners} radius={76} />
      </g>
      <g stroke-width="7">
        <Arcs shardsBySlot={targets} radius={94} />
      </g>
      <text>{t.slotCount(formatNumber(SLOT_COUNT))}</text>
    </svg>
  )
}

function ShardTable({ shards }: { shards: readonly ShardJson[] }) {
  const t = ringMessages()
  return (
    <table>
      <thead>
        <tr>
          {[t.shard, t.leader, t.slots, t.peers, t.load].map((name) => (
            <th key={name} scope="col">
              {name}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {shards.map(({ id = 0, phase = '', slots = 0, leader = '', peers = '0', requestsPerSecond = 0 }) => (
          <tr key={id}>
            <th scope="row">
              <span class="swatch" style={colorOf(id)} /> {id}{' '}
              <small>{t.phases[phase.replace('SHARD_PHASE_', '') as keyof typeof t.phases]}</small>
            </th>
            <td class={leader === '' ? 'problem' : undefined}>
              <bdi>{leader || t.noLeader}</bdi>
            </td>
            <td>{formatNumber(slots)}</td>
            <td>{leader === '' ? '–' : formatNumber(Number(peers))}</td>
            <td>{formatNumber(Number(requestsPerSecond))}</td>
          </tr>
        ))}
      </tbody>
    </table>
  )
}

function Migrations({ list: { pendingMoves = [], pauseReason = '' } }: { list: ListShardsResponseJson }) {
  const t = ringMessages()
  return (
    <>
      {/* Only the summary is a live region, because the counts change every second. */}
      <p role="status">
        {pendingMoves.length > 0 ? t.moving : pauseReason === '' ? t.idle : t.paused(pauseReason)}
      </p>
      {pendingMoves.map(({ from = 0, to = 0, slots = [] }) => (
        <p key={`${from} ${to}`}>{t.move(slots.length, from, to)}</p>
      ))}
    </>
  )
}
