// Compares the UDP throughput of a tracker that requires one of a million imported passkeys with that of an
// open tracker, in interleaved rounds. It is the `--throughput` part of ../passkeys.ts.

import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { freePorts } from '@skep/testing/harness/ports.ts'
import { waitForTrackerReady } from '@skep/testing/harness/tracker.ts'
import { type LoadSockets, SEGMENT_BYTES } from '../../generator/sockets.ts'
import { residentBytes } from '../../stats/process-cost.ts'
import { median } from '../../stats/statistics.ts'
import { pinInPlace } from '../common/pin.ts'
import { runRounds, type ServerResult } from './rounds.ts'
import { type BenchServer, findServers, SKEP, skepServerAt } from './servers.ts'
import { baseWorkload, openServerSet } from './setup.ts'

const PASSKEY_COUNT = 1_000_000
const PASSKEY_CHARS = 32
const PRIVATE_SERVER_NAME = `${SKEP}-passkeys`
const POPULATION = { torrents: 10_000, peers: 100_000, skew: 3, seeders: 0.3, seed: 1 }
const NUMWANT = 30
/** The workload has no scrapes, because a UDP scrape cannot carry a passkey. */
const WORKLOAD = { ...baseWorkload(NUMWANT), mix: [1000, 0, 1] } as const
/** Lowest accepted throughput with passkeys, as a fraction of that without. */
const MIN_THROUGHPUT_RATIO = 0.8
const CHECKOUT_ROOT = fileURLToPath(new URL('../../..', import.meta.url))
/** Offset of the last word of the peer ID in an announce. The generator makes it a hash of the peer. */
const PEER_HASH_OFFSET = 52

const viewOf = (bytes: Uint8Array): DataView => new DataView(bytes.buffer, bytes.byteOffset, bytes.length)

/** Copies at least four bytes, a word at a time, so that the generator does not become the bottleneck. */
function copyBytes(from: DataView, fromAt: number, to: DataView, toAt: number, length: number): void {
  const last = length - 4
  for (let i = 0; i < last; i += 4) to.setInt32(toAt + i, from.getInt32(fromAt + i, true), true)
  to.setInt32(toAt + last, from.getInt32(fromAt + last, true), true)
}

/** Returns sockets that append the BEP 41 URL data `/PASSKEY/announce` to each announce. */
function withPasskeys(sockets: LoadSockets, passkeys: Uint8Array): LoadSockets {
  const url = `/${'x'.repeat(PASSKEY_CHARS)}/announce`
  const option = Uint8Array.of(2, url.length, ...Buffer.from(url))
  const size = SEGMENT_BYTES + option.length
  const out = sockets.segmentSendBuffer
  const announces = new Uint8Array(out.length)
  const maxSegments = Math.floor(out.length / size)
  const [outView, announceView, slotView] = [viewOf(out), viewOf(announces), viewOf(sockets.slotSendBuffer)]
  const [optionView, passkeyView] = [viewOf(option), viewOf(passkeys)]
  /** Appends the option with the peer's passkey to the announce at offset `at`. */
  const appendOption = (to: DataView, at: number): void => {
    const from = (to.getUint32(at + PEER_HASH_OFFSET) % PASSKEY_COUNT) * PASSKEY_CHARS
    copyBytes(optionView, 0, to, at + SEGMENT_BYTES, option.length)
    copyBytes(passkeyView, from, to, at + SEGMENT_BYTES + 3, PASSKEY_CHARS)
  }
  return {
    ...sockets,
    segmentSendBuffer: announces,
    maxSegments,
    sendSegments(k, count) {
      for (let i = 0; i < count; i++) {
        copyBytes(announceView, i * SEGMENT_BYTES, outView, i * size, SEGMENT_BYTES)
        appendOption(outView, i * size)
      }
      return sockets.sendSegments(k, count, size)
    },
    sendSlots(k, count, lengths) {
      for (let i = 0; i < count; i++) {
        if (lengths[i] !== SEGMENT_BYTES) continue
        appendOption(slotView, i * sockets.slotBytes)
        lengths[i] = size
      }
      return sockets.sendSlots(k, count, lengths)
    },
  }
}

/** Returns a tracker that imports a million random passkeys with `skep ctl` and requires them. */
const privateServer = (print: (line: string) => void): BenchServer => ({
  name: PRIVATE_SERVER_NAME,
  async start(folder, options) {
    const passkeys = Buffer.from(randomBytes((PASSKEY_COUNT * PASSKEY_CHARS) / 2).toString('hex'))
    const row = (_: unknown, i: number): string =>
      `user${i},${passkeys.toString('latin1', i * PASSKEY_CHARS, (i + 1) * PASSKEY_CHARS)}\n`
    const file = join(folder, 'passkeys.csv')
    writeFileSync(file, Array.from({ length: PASSKEY_COUNT }, row).join(''))
    const [controlPort] = await freePorts(1)
    const server = skepServerAt(PRIVATE_SERVER_NAME, CHECKOUT_ROOT, process.execPath, controlPort)
    const running = await server.start(folder, options)
    const connection = [`--control-port=${controlPort}`, `--data-dir=${join(running.dataDir, 'data')}`]
    const ctl = (...args: string[]) =>
      promisify(execFile)(process.execPath, [join(CHECKOUT_ROOT, 'skep.ts'), 'ctl', ...args, ...connection])
    try {
      await waitForTrackerReady({
        program: running.server,
        udpPort: running.port,
        httpPort: running.httpPort,
      })
      const [startedAt, bytesBefore] = [performance.now(), residentBytes([running.server.pid])]
      const { stdout } = await ctl('passkeys', 'import', file)
      const addedMiB = (residentBytes([running.server.pid]) - bytesBefore) / 2 ** 20
      const seconds = (performance.now() - startedAt) / 1000
      print(`${stdout.trim()} in ${seconds.toFixed(1)} s; resident memory grew by ${addedMiB.toFixed(0)} MiB`)
      await ctl('settings', 'set', 'passkeys=required')
    } catch (error) {
      await running.server.stop()
      throw error
    }
    return { ...running, wrapSockets: (sockets) => withPasskeys(sockets, passkeys) }
  },
})

/** Returns the median of the per-round throughput ratios of two servers. */
const throughputRatio = (of: ServerResult, to: ServerResult): number =>
  median(
    of.rounds.map((round, i) => round.responsesPerSecond / (to.rounds[i]?.responsesPerSecond ?? Number.NaN)),
  )

/**
 * Runs the comparison and prints one row per tracker. `beside` lists other checkouts to measure without
 * passkeys. Returns true if the throughput with passkeys is high enough.
 */
export async function comparePasskeyThroughput(
  { rounds, beside }: { readonly rounds: number; readonly beside: readonly string[] },
  print: (line: string) => void,
): Promise<boolean> {
  const { availableServers, skipReasons } = await findServers({ mayBuild: false, only: [SKEP], beside })
  for (const reason of skipReasons) print(reason)
  const folder = mkdtempSync(join(tmpdir(), 'skep-passkeys-'))
  const options = {
    folder,
    print,
    cores: pinInPlace(),
    workload: WORKLOAD,
    workerCount: 1,
    storePeerDetails: false,
    skepMaxTableSize: '256MiB',
  }
  const servers = await openServerSet(
    [privateServer(print), ...availableServers],
    POPULATION,
    NUMWANT,
    options,
  )
  try {
    const timing = { rounds, warmUpMs: 300, durationMs: 1000, seed: 1, print }
    const results = await runRounds(servers, WORKLOAD, timing)
    const [withKeys, open] = results as [ServerResult, ServerResult]
    print(
      '| Tracker | Responses per second | CPU per response | Relative to skep | Note |\n| --- | --- | --- | --- | --- |',
    )
    for (const result of results) {
      const speed = `${result.responsesPerSecond.toFixed(0)} | ${result.cpuUsPerResponse.toFixed(2)} µs`
      const note = result.failureReason ?? result.validityWarning ?? ''
      print(`| ${result.name} | ${speed} | ${throughputRatio(result, open).toFixed(3)} | ${note} |`)
    }
    return (
      results.every((result) => result.failureReason === undefined) &&
      throughputRatio(withKeys, open) >= MIN_THROUGHPUT_RATIO
    )
  } finally {
    await servers.stop()
    rmSync(folder, { recursive: true, force: true })
  }
}
