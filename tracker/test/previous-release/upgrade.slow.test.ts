// Tests this tree against what release 0.6.0 wrote and sent (docs/development/testing.md, "Upgrades").
//
// testdata/0.6.0.tar.zst is the output of record.case.ts, run in a checkout of 0.6.0. It has the data
// directories of a standalone tracker and of two shards, each with a snapshot and later log entries. It also
// has backups, the frames that the replicas sent, and the responses and tables that 0.6.0 produced from those
// directories. The standalone tracker was restored from a backup with an unsalted passkey. Never record the
// file again to make a test pass.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { zstdDecompressSync } from 'node:zlib'
import { messageInfo } from '@skep/raft/message.ts'
import { LOCAL_FLAGS } from '@skep/testing/harness/tracker.ts'
import {
  decodeMembershipQuery,
  decodeMembershipResponse,
} from '../../replica/membership/bootstrap/messages.ts'
import { decodeStreamHeader } from '../../replica/snapshot/transfer.ts'
import * as frames from '../../replica/transport/frames/frame.ts'
import * as bodies from '../../replica/transport/frames/frame-body.ts'
import { FrameDecoder } from '../../replica/transport/frames/frame-decoder.ts'
import { createTempDir, ctl, spawnSkep } from '../process.case.ts'
import { Deployment } from './deployment.case.ts'
import { findUnmatched, parseHeader, readFrames, readMessages } from './messages.case.ts'
import { readEntryTypes, replayLog } from './replay.case.ts'
import { announce, type Observed, observe, runCluster, runSingle, type Secrets } from './scenario.case.ts'

const UNSALTED_PASSKEY = 'AAEAAJrdwzRXiThcqk1UtE4VbgI'
/** The labels of the messages that only some runs have: refreshes, probes, retries and temporary failures. */
const TIMING_DEPENDENT = [
  /^(batch part of type 1|verdict of 12 bytes|rejected|query identity|query-response( redirect| retry| empty)?)$/,
  /^response 0a000000 (?!0[017])/,
]
/**
 * What this tree sends at cluster version 7 although 0.6.0 does not, such as `hello.newKey`. Add an item only
 * if 0.6.0 ignores it and this tree works without it, and check that with `npm run e2e -- upgrade --from`.
 */
const COMPATIBLE_ADDITIONS: readonly string[] = [
  'shard-control gossip request.body.peerDetails',
  'shard-control gossip response.result.peerDetails',
]
/** The first word of the log entries that 0.6.0 applies: the kind, and the format version 1. */
const ENTRY_TYPES = new Set([1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 14, 15].map((kind) => kind | (1 << 8)))

type Expected = {
  readonly secrets: Record<'single' | 'cluster', Secrets[]>
  readonly observed: Record<'single' | 'cluster', Observed>
  readonly digests: Record<string, string[]>
}

function unpackFixture(t: TestContext): Expected & { readonly folder: string } {
  const folder = createTempDir(t)
  const input = zstdDecompressSync(fs.readFileSync(join(import.meta.dirname, 'testdata/0.6.0.tar.zst')))
  execFileSync('tar', ['-xf', '-', '-C', folder], { input })
  return { folder, ...JSON.parse(fs.readFileSync(join(folder, 'expected.json'), 'utf8')) }
}

test("a tracker's data directory opens and serves the same as under 0.6.0", async (t) => {
  const { folder, secrets, observed } = unpackFixture(t)
  await using d = await Deployment.open(folder)
  assert.deepEqual(await runSingle(d, secrets.single), observed.single)
  const [infoHash] = observed.single.allow as string[]
  assert.match(
    await announce(d, 'single', infoHash!, { port: 7004, passkey: UNSALTED_PASSKEY }),
    /completei2/,
  )
})

test('each log entry and the passing of time give the same table as under 0.6.0', async (t) => {
  const { folder, digests } = unpackFixture(t)
  for (const [name, expected] of Object.entries(digests)) {
    const found = await replayLog(join(folder, name))
    for (const [i, line] of expected.entries())
      assert.equal(
        found[i],
        line,
        `the table of ${name} differs at ${line}: a changed rule needs a new cluster version`,
      )
  }
})

test("a cluster's data directories open, and its replicas send the same messages as under 0.6.0", async (t) => {
  const { folder, secrets, observed } = unpackFixture(t)
  {
    await using d = await Deployment.open(folder)
    assert.deepEqual(await runCluster(d, secrets.cluster), observed.cluster)
  }
  for (const name of ['r0', 's1'])
    assert.deepEqual((await readEntryTypes(join(folder, name))).difference(ENTRY_TYPES), new Set())
  const recorded = readMessages(join(folder, 'sent-by-release'))
  const sent = readMessages(join(folder, 'sent'))
  const isCertain = (item: string): boolean => !TIMING_DEPENDENT.some((pattern) => pattern.test(item))
  assert.deepEqual(
    {
      removed: findUnmatched(recorded, sent).filter(isCertain),
      added: findUnmatched(sent, recorded).filter(isCertain),
    },
    { removed: [], added: COMPATIBLE_ADDITIONS },
  )
})

/** Each decoder returns null if it rejects a frame's body. */
const DECODERS: Record<number, (body: Uint8Array) => unknown> = {
  [frames.RAFT_MESSAGE_FRAME]: messageInfo,
  [frames.BATCH_FRAME]: bodies.decodeBatch,
  [frames.BATCH_REJECT_FRAME]: bodies.decodeBatchRejection,
  [frames.STREAM_BEGIN_FRAME]: (body) => {
    const header = decodeStreamHeader(bodies.decodeStreamBegin(body)!.streamMetadata)
    return typeof header === 'string' ? null : header
  },
  [frames.STREAM_CHUNK_FRAME]: bodies.decodeStreamChunkOrEnd,
  [frames.STREAM_END_FRAME]: bodies.decodeStreamChunkOrEnd,
  [frames.STREAM_ACK_FRAME]: bodies.decodeStreamAck,
  [frames.HELLO_FRAME]: bodies.decodeHello,
  [frames.REJECTED_FRAME]: bodies.decodeRejection,
  [frames.QUERY_FRAME]: decodeMembershipQuery,
  [frames.QUERY_RESPONSE_FRAME]: decodeMembershipResponse,
}

test('decodes the frames that 0.6.0 sent, and encodes the same headers', (t) => {
  const { folder } = unpackFixture(t)
  const decoder = new FrameDecoder(frames.MAX_BODY_BYTES)
  const header = Buffer.alloc(frames.HEADER_BYTES)
  for (const name of ['sent-at-bootstrap', 'sent-by-release'])
    for (const bytes of [...readFrames(join(folder, name)).values()].flat()) {
      decoder.push(bytes)
      const frame = decoder.nextFrame()
      assert.ok(frame, String(decoder.error))
      assert.notEqual(
        DECODERS[frame.kind]?.(frame.body),
        null,
        `frame kind ${frame.kind}: ${bytes.subarray(64)}`,
      )
      assert.partialDeepStrictEqual(frame, parseHeader(bytes))
      // The lease age is rounded up, so the half microsecond prevents a floating-point error from adding one.
      const stamp = { ...frame, leaseAgeMs: frame.leaseAgeMs - 0.0005 }
      frames.writeHeader(bodies.dataViewOf(header), 0, frame, stamp, frame.body.length)
      assert.deepEqual(header, bytes.subarray(0, 64))
    }
})

test('the backups of 0.6.0 restore with their passkeys, also those of single shards after a merge', async (t) => {
  const { folder, secrets, observed } = unpackFixture(t)
  const merge = await ctl(
    'snapshot',
    'merge',
    ...['merged', 'r2', 's1'].map((name) => `${folder}/${name}.skep`),
  )
  assert.equal(merge.code, 0, merge.text)
  for (const name of ['all', 'merged']) {
    await using d = await Deployment.open(createTempDir(t))
    await d.start(['single'], `--restore-from=${folder}/${name}.skep`)
    assert.deepEqual(await observe(d, 'single', secrets.cluster, 1500), observed.cluster.opened)
  }
})

test('rejects a backup of format 1, and says what to do', async (t) => {
  const file = join(unpackFixture(t).folder, 'all.skep')
  // The format version follows the 8 bytes of the signature.
  fs.writeFileSync(file, fs.readFileSync(file).with(8, 1))
  assert.match(
    (await ctl('snapshot', 'check', file)).err,
    /format version 1.*Nothing was changed.*upgrades\.md/,
  )
})

test('every command rejects a data directory of log format 1 and leaves it unchanged', async (t) => {
  const backup = join(unpackFixture(t).folder, 'all.skep')
  for (const [folder, ...args] of [
    ['', 'tracker', ...LOCAL_FLAGS],
    ['', 'start', '--agent=off', ...LOCAL_FLAGS],
    ['r1', 'start', '--agent=off', '--replicas=3', '--host=127.0.0.1'],
    ['', 'ctl', 'recover', '--force'],
    ['', 'ctl', 'snapshot', 'restore', backup, '--control-port=1'],
    ['r1', 'ctl', 'snapshot', 'restore', backup, '--control-port=1'],
  ]) {
    const dataDir = createTempDir(t)
    fs.mkdirSync(join(dataDir, folder!, 'replica/store'), { recursive: true })
    fs.writeFileSync(join(dataDir, folder!, 'replica/FORMAT'), 'skep log 1 classic-level\n')
    fs.writeFileSync(join(dataDir, folder!, 'replica/owner'), 'process 1\n')
    const changeTimes = () =>
      ['.', ...fs.readdirSync(dataDir, { recursive: true, encoding: 'utf8' })].map(
        (path) => `${path} ${fs.statSync(join(dataDir, path)).ctimeMs}`,
      )
    const before = changeTimes()
    const skep = spawnSkep(t, [...args, `--data-dir=${dataDir}`])
    await skep.waitForOutput(/skep log 1 .*Nothing was changed.*upgrades\.md/)
    const { code } = await skep.ended
    assert.notEqual(code, 0)
    // With this code, the operator keeps the replica's volume.
    if (args[0] === 'tracker') assert.equal(code, 64)
    assert.deepEqual(changeTimes(), before, args.join(' '))
  }
})
