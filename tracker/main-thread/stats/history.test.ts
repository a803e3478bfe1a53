// Tests the history with a simulated clock, and the counts of clients that it records.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { HistoryPeriod } from '@skep/wire/tracker/history.ts'
import { RequestCounts, sumClientCounts } from '../../announce/counts.ts'
import { History } from './history.ts'

const DAY = 86_400

/** A replica that gets two announces and a new peer in every second in which it runs. */
function startReplica(period: HistoryPeriod) {
  const state = { seconds: 0, reads: 0 }
  const history = new History(period, () => {
    state.reads++
    const udp = 2 * state.seconds
    const counts = { announces: { udp }, requests: { served: udp }, commits: {}, clients: { Deluge: udp } }
    return { ...counts, peers: { ipv4: state.seconds }, torrents: {}, replicaCount: 1, shardCount: 0 }
  })
  const run = (from: number, to: number) => {
    for (let time = from; time < to; time++, state.seconds++) history.advance(time)
    const { samples, clients } = history.report(to)
    return {
      clients,
      rows: samples.map((one) => [one.start, one.seconds, one.announces.udp, one.peers.ipv4]),
    }
  }
  return { state, run }
}

test('has the counts of each step, from the start of the replica until now', () => {
  assert.deepEqual(startReplica('hour').run(40, 125).rows, [
    [0, 20, 40, 20],
    [60, 60, 120, 80],
    [120, 5, 10, 85],
  ])
})

test('reads the counters once per step, and forgets what is older than the period', () => {
  const { state, run } = startReplica('day')
  const { rows, clients } = run(0, 3 * DAY)
  assert.deepEqual([rows.length, rows[0]![0], state.reads], [97, 2 * DAY, 3 * 96 + 2])
  assert.deepEqual(clients, { Deluge: 2 * DAY })
})

test('has no samples for the time in which the process was suspended', () => {
  const { run } = startReplica('hour')
  run(0, 30)
  assert.deepEqual(run(310, 320).rows, [
    [0, 60, 60, 30],
    [300, 10, 20, 40],
  ])
})

test('has each step only once after the clock was set back', () => {
  const { run } = startReplica('hour')
  run(0, 200)
  assert.deepEqual(
    run(70, 130).rows.map(([start]) => start),
    [0, 60, 120],
  )
})

test('counts announces by client, and all made-up peer IDs together', () => {
  const [first, second] = [new RequestCounts(), new RequestCounts()]
  const wordOf = (peerId: string) => Buffer.from(peerId, 'latin1').readInt32LE()
  for (const peerId of ['-qB5140-', '-qB4670-', '-lt0D80-', '-LT2000-', 'A2-1-37-0-', '-PM0203-', 'xTR4060a'])
    first.addClient(wordOf(peerId))
  second.addClient(wordOf('-qB5140-'))
  for (let byte = 0; byte < 256; byte++) second.addClient(wordOf(`-\xff${String.fromCharCode(byte)}\xff`))
  assert.deepEqual(
    Object.fromEntries(Object.entries(sumClientCounts([first, second])).filter(([, count]) => count > 0)),
    { '': 257, qBittorrent: 3, 'rTorrent (libTorrent)': 1, libtorrent: 1, aria2: 1, 'P2P Media Loader': 1 },
  )
})
