// Runs the pacer against a model of one uplink, whose queue the data and the pings share.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { BulkPacer } from './pacer.ts'
import { MAX_COMMIT_QUEUE_MS, MIN_BYTES_PER_MS } from './rate.ts'

const BYTES_PER_MS_PER_MBIT = 125
const PING_BYTES = 140
const PART = new Uint8Array(256 * 1024)

type Network = {
  readonly mbit: number
  /** Returns the round trip to each connected member without a queue. Infinity means that it is silent. */
  readonly roundTripsMs: (nowMs: number) => readonly number[]
  /** The round trip of the transport's own pings, some time before the transfer. */
  readonly earlierRoundTripMs?: number
  readonly jitterMs?: number
  /** The mean time for which each process waits for a busy processor, before it runs for 3 ms. */
  readonly busyMs?: number
  /** The probability that a ping is resent, which also delays the pings behind it. */
  readonly loss?: number
  /** If true, the narrow line is the first member's downlink, so only its pings wait in the queue. */
  readonly isDownlink?: boolean
  /** The member that gets the data. Without one, the data is a backup. */
  readonly recipientId?: number
  /** Starts other transfers, whose data takes another line. */
  readonly startOthers?: (pacer: BulkPacer) => void
}

/** Sends for `durationMs`, and returns each sender's share of the line and the longest queue. */
async function transfer(network: Network, durationMs: number, senderCount = 1) {
  const { mbit, roundTripsMs, jitterMs = 0, busyMs = 0, loss = 0, isDownlink = false, recipientId } = network
  const [clock, random, rate] = [new VirtualClock(), new Random(1), mbit * BYTES_PER_MS_PER_MBIT]
  let [drainedAtMs, longestQueueMs] = [0, 0]
  const enqueue = (bytes: number) => (drainedAtMs = Math.max(drainedAtMs, clock.now()) + bytes / rate)
  /** Returns a function that gives the time at which a process runs next. */
  const newSchedule = () => {
    const startsAtMs = [0]
    while (busyMs > 0 && startsAtMs.at(-1)! < 2 * durationMs)
      startsAtMs.push(startsAtMs.at(-1)! + 3 + random.exponential(busyMs))
    return (ms: number) => Math.max(ms, startsAtMs.find((startMs) => ms < startMs + 3) ?? 0)
  }
  const [ownRunAt, ...memberRunAt] = [newSchedule(), newSchedule(), newSchedule()]
  const runAt = (ms: number, run: () => void) => clock.after(ownRunAt(ms) - clock.now(), run)
  const lastPongsAtMs: number[] = []
  const pacer: BulkPacer = new BulkPacer({
    now: () => clock.now(),
    pause: (ms) => new Promise((resolve) => runAt(clock.now() + ms, resolve)),
    pingMembers: () =>
      roundTripsMs(clock.now()).map((rttMs, id) => {
        const sentAtMs = clock.now()
        const leavesAtMs = isDownlink && id > 0 ? sentAtMs : enqueue(PING_BYTES)
        const delayMs = rttMs + jitterMs * random.nextFraction() + (random.chance(loss) ? rttMs + 200 : 0)
        const pongAtMs = (lastPongsAtMs[id] = Math.max(
          lastPongsAtMs[id] ?? 0,
          memberRunAt[id]!(leavesAtMs + delayMs),
        ))
        longestQueueMs = Math.max(longestQueueMs, leavesAtMs - sentAtMs)
        if (pongAtMs < Infinity) runAt(pongAtMs, () => pacer.addPong(id, sentAtMs))
        return id
      }),
  })
  if (network.earlierRoundTripMs) pacer.addPong(0, -network.earlierRoundTripMs)
  network.startOthers?.(pacer)
  const shares = Array.from({ length: senderCount }, () => 0)
  const send = async (sender: number): Promise<void> => {
    pacer.restart(recipientId)
    for (;;)
      for await (const { length } of pacer.split(PART, recipientId)) {
        if (enqueue(length) > durationMs) return
        shares[sender]! += length / rate / durationMs
      }
  }
  let isDone = false
  void Promise.all(shares.map((_, sender) => send(sender))).then(() => (isDone = true))
  do await new Promise(setImmediate)
  while (!isDone && clock.runNextEvent())
  return { shares, share: shares.reduce((a, b) => a + b), longestQueueMs }
}

for (const mbit of [1, 4, 20])
  for (const [rttMs, jitterMs, loss] of [
    [1, 0, 0],
    [20, 10, 0.02],
    [300, 40, 0.02],
  ] as const)
    test(`uses half of ${mbit} Mbit/s with a short queue, at round trips of ${rttMs} ms`, async () => {
      const { share, longestQueueMs } = await transfer(
        { mbit, roundTripsMs: () => [rttMs, rttMs], jitterMs, loss },
        25_000,
      )
      assert.ok(share > 0.5, `share ${share}`)
      assert.ok(longestQueueMs < 350, `queue ${longestQueueMs} ms`)
    })

test('two transfers share one budget equally', async () => {
  const { shares, longestQueueMs } = await transfer({ mbit: 4, roundTripsMs: () => [20, 20] }, 10_000, 2)
  for (const share of shares) assert.ok(share > 0.35, `share ${share}`)
  assert.ok(longestQueueMs < 350, `queue ${longestQueueMs} ms`)
})

test('yields to a queue that only one member sees, even if a nearer one sees none', async () => {
  const { share, longestQueueMs } = await transfer(
    { mbit: 4, roundTripsMs: () => [100, 1], isDownlink: true },
    10_000,
  )
  assert.ok(share > 0.6, `share ${share}`)
  assert.ok(longestQueueMs < 350, `queue ${longestQueueMs} ms`)
})

test('reaches the rate of a LAN within a fraction of a second', async () => {
  const { share } = await transfer({ mbit: 1000, roundTripsMs: () => [0.3, 0.3] }, 1000)
  assert.ok(share > 0.7, `share ${share}`)
})

test('a member with a bad link that gets no data does not slow the data for another member', async () => {
  for (const rttMs of [1500, Infinity]) {
    const { share } = await transfer({ mbit: 100, roundTripsMs: () => [0.3, rttMs], recipientId: 0 }, 5000)
    assert.ok(share > 0.7, `share ${share} at ${rttMs} ms`)
  }
})

test('the short last piece of a migration does not make the others seem to wait in a queue', async () => {
  const rateAfter = async (lastPieceBytes: number): Promise<number> => {
    let nowMs = 0
    const pacer = new BulkPacer({
      now: () => nowMs,
      pause: async (ms) => void (nowMs += ms),
      pingMembers: () => [],
    })
    const progress = pacer.start('migration', 'shard 1', 0)
    const send = async (bytes: number, queueMs: number): Promise<void> => {
      // At 2 Mbit/s, the source and the target together forward 80 bytes per millisecond.
      await pacer.admitCall(progress, bytes, async () => (nowMs += 20 + bytes / 80 + queueMs))
    }
    for (const bytes of [4096, lastPieceBytes]) await send(bytes, 0)
    for (let i = 0; i < 5; i++) await send(4096, MAX_COMMIT_QUEUE_MS - 30)
    return pacer.bytesPerMsTo()
  }
  assert.equal(await rateAfter(100), await rateAfter(4096))
})

test('a migration that waits for its target does not slow the data for a member', async () => {
  const startOthers = (pacer: BulkPacer) =>
    void pacer.admitCall(pacer.start('migration', 'shard 1', 0), 1000, () => new Promise(() => {}))
  const { share } = await transfer(
    { mbit: 100, roundTripsMs: () => [0.3, 0.3], recipientId: 0, startOthers },
    5000,
  )
  assert.ok(share > 0.7, `share ${share}`)
})

test('data for a near member does not speed up a backup over a narrow line', async () => {
  const startOthers = async (pacer: BulkPacer) => {
    for (;;) await pacer.admit(16_000, 1)
  }
  const { share, longestQueueMs } = await transfer(
    { mbit: 4, roundTripsMs: () => [20, 0.3], isDownlink: true, startOthers },
    5000,
  )
  assert.ok(share > 0.3, `share ${share}`)
  assert.ok(longestQueueMs < 350, `queue ${longestQueueMs} ms`)
})

for (const [name, otherRttMs, startOthers] of [
  [
    "member's backlog",
    600,
    async (pacer: BulkPacer) => {
      for (;;) await pacer.admit(16_000, 1)
    },
  ],
  [
    'backup',
    Infinity,
    async (pacer: BulkPacer) => {
      pacer.start('backup', 'admin', 0)
      for (;;) await pacer.admit(16_000)
    },
  ],
  [
    'migration',
    20,
    async (pacer: BulkPacer) => {
      const progress = pacer.start('migration', 'shard 1', 0)
      for (;;) await pacer.admitCall(progress, 16_000, () => new Promise(() => {}))
    },
  ],
] as const)
  test(`the long turns of a slow ${name} do not let another recipient's pieces grow`, async () => {
    const roundTripsMs = () => [20, otherRttMs]
    for (const mbit of [1, 4]) {
      const { longestQueueMs } = await transfer(
        { mbit, roundTripsMs, jitterMs: 10, isDownlink: true, recipientId: 0, startOthers },
        60_000,
      )
      assert.ok(longestQueueMs < 350, `queue ${longestQueueMs} ms at ${mbit} Mbit/s`)
    }
  })

test('does not take the delays of busy processors for a queue', async () => {
  const { share } = await transfer({ mbit: 100, roundTripsMs: () => [0.3, 0.3], busyMs: 70 }, 15_000)
  assert.ok(share > 0.5, `share ${share}`)
})

test('does not wait if no member is connected', async () => {
  const pacer = new BulkPacer({ now: () => 0, pause: () => assert.fail('paused'), pingMembers: () => [] })
  pacer.restart()
  for (let i = 0; i < 3; i++) assert.deepEqual(await Array.fromAsync(pacer.split(PART)), [PART])
})

test('keeps the minimum rate while a member is silent, and speeds up once it is disconnected', async () => {
  const silent = await transfer({ mbit: 4, roundTripsMs: () => [20, Infinity] }, 10_000)
  assert.ok(silent.share > (0.95 * MIN_BYTES_PER_MS) / (4 * BYTES_PER_MS_PER_MBIT), `share ${silent.share}`)
  const dead = await transfer(
    { mbit: 4, roundTripsMs: (nowMs) => (nowMs < 3000 ? [20, Infinity] : [20]) },
    15_000,
  )
  assert.ok(dead.share > 0.6, `share ${dead.share}`)
})

test('a route that has become longer before the transfer is no queue', async () => {
  const { share, longestQueueMs } = await transfer(
    { mbit: 20, roundTripsMs: () => [80, 80], earlierRoundTripMs: 1 },
    6000,
  )
  assert.ok(share > 0.5, `share ${share}`)
  assert.ok(longestQueueMs < 350, `queue ${longestQueueMs} ms`)
})

test('takes a lasting delay for distance, and not for a queue', async () => {
  const { share } = await transfer(
    { mbit: 2, roundTripsMs: (nowMs) => [20, nowMs < 1000 ? 20 : 900] },
    80_000,
  )
  assert.ok(share > 0.5, `share ${share}`)
})
