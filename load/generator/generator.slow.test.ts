// Tests the generator over real sockets. A correct tracker must pass, and every kind of misbehavior must be
// detected.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Misbehavior, openTracker } from './fixtures/reference-tracker.ts'
import { Generator } from './generator.ts'
import { measureWorkload } from './measure.ts'
import { buildModel } from './model.ts'
import type { Workload } from './sender.ts'
import { defaultSources, openSources, type Target } from './target.ts'
import { FAULT_KINDS, type ViolationKind, type ViolationTally } from './verify.ts'

const SHAPE = { torrents: 20, peers: 200, skew: 2, seeders: 0.75, seed: 3 }
const WORKLOAD: Workload = {
  mix: [100, 20, 10],
  joinsPermille: 0,
  numwant: 10,
  window: 8,
  rate: 0,
  burst: 1,
  timeoutMs: 2000,
  verify: true,
}

type RunResult = {
  missing: number
  unconnected: number
  tally: ViolationTally
  responses: number
  joins: number
  peers: number
}

/** Preloads a tracker with the given behavior, then measures it for 300 ms. */
async function runAgainst(
  lie: Misbehavior,
  host: string,
  engine: 'auto' | 'dgram',
  work: Workload = WORKLOAD,
): Promise<RunResult> {
  const tracker = await openTracker(lie, host)
  const target: Target = { address: host, port: tracker.port, family: host.includes(':') ? 6 : 4 }
  const { sockets, sourceLayout, sourceAddressBytes } = await openSources(
    target,
    await defaultSources(target, 4),
    {
      engine,
      maxResponseBytes: 2048,
    },
  )
  const model = buildModel(SHAPE)
  const generator = new Generator(sockets, model, {
    sourceLayout,
    family: target.family,
    sourceAddressBytes,
    isTrackerPreloaded: false,
    seed: 1,
  })
  try {
    const unconnected = await generator.connect(lie === 'silence' ? 300 : 5000)
    // The misbehavior starts during the preload, so include the violations found there.
    const missing =
      lie === 'silence' ? SHAPE.peers : await generator.preload(work, () => {}, lie === 'none' ? 20_000 : 500)
    const early = { ...generator.verifier.tally }
    const measured = await measureWorkload(generator, work, { warmUpMs: 0, durationMs: 300, pids: [] })
    const tally = { ...measured.tally }
    for (const kind of Object.keys(early) as ViolationKind[]) tally[kind] += early[kind]
    const { responses, counts } = measured
    return { missing, unconnected, tally, responses, joins: counts.joins, peers: measured.peersPerAnnounce }
  } finally {
    generator.close()
    await tracker.close()
  }
}

function detectedFaults(tally: ViolationTally): string[] {
  return FAULT_KINDS.filter((kind) => tally[kind] > 0)
}

for (const [host, engine] of [
  ['127.0.0.1', 'auto'],
  ['127.0.0.1', 'dgram'],
  ['::1', 'auto'],
] as const)
  test(`finds no violations in a correct tracker at ${host} with the ${engine} engine`, async () => {
    const result = await runAgainst('none', host, engine)
    assert.equal(result.unconnected, 0)
    assert.equal(result.missing, 0)
    assert.ok(result.responses > 20)
    assert.ok(result.peers > 5, 'peers were returned and read')
    assert.deepEqual(detectedFaults(result.tally), [])
    assert.equal(result.tally.selfReturned, 0)
    assert.equal(result.tally.fewerThanAvailable, 0)
  })

test('finds no violations when new peers join during the run', async () => {
  const result = await runAgainst('none', '127.0.0.1', 'auto', { ...WORKLOAD, joinsPermille: 500 })
  assert.ok(result.joins > 0)
  assert.deepEqual(detectedFaults(result.tally), [])
})

test('does not exceed the configured rate', async () => {
  const result = await runAgainst('none', '127.0.0.1', 'auto', { ...WORKLOAD, rate: 1000, window: 64 })
  // 300 ms at 1,000 per second, plus the catch-up allowance.
  assert.ok(result.responses > 0 && result.responses <= 320, `${result.responses} answers`)
})

const MISBEHAVIORS: readonly (readonly [Misbehavior, ViolationKind])[] = [
  ['foreign peer', 'foreignPeer'],
  ['duplicate peer', 'duplicatePeer'],
  ['self', 'selfReturned'],
  ['count', 'wrongCounts'],
  ['scrape', 'wrongScrape'],
  ['transaction', 'unknownTransaction'],
  ['action', 'wrongAction'],
  ['short', 'wrongLength'],
  ['error', 'errorResponse'],
  ['stale id', 'staleConnectionId'],
]
for (const [lie, kind] of MISBEHAVIORS)
  test(`counts ${kind} when the tracker misbehaves (${lie})`, async () => {
    let result = await runAgainst(lie, '127.0.0.1', 'auto')
    // On a busy machine, a run can end before the tracker has sent enough responses to misbehave.
    for (let retry = 0; retry < 5 && result.tally[kind] === 0 && result.responses < 20; retry++)
      result = await runAgainst(lie, '127.0.0.1', 'auto')
    assert.ok(result.tally[kind] > 0, `${kind} was not counted`)
  })

test('a silent tracker leaves every source without a connection ID', async () => {
  const result = await runAgainst('silence', '127.0.0.1', 'auto')
  assert.equal(result.unconnected, 4)
  assert.equal(result.responses, 0)
})
