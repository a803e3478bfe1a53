// Repeatedly kills a tracker with SIGKILL under a load of joins, restarts it and checks that every
// acknowledged join survived. The check queries the swarms themselves, not the tracker's counters.

import { join } from 'node:path'
import type { JoinRecorder, Violation } from '@skep/testing/harness/join-recorder.ts'
import { logTail, toFlags } from '@skep/testing/harness/processes.ts'
import { startTracker, type Tracker, waitForTrackerReady } from '@skep/testing/harness/tracker.ts'
import { UdpClient } from '@skep/testing/harness/udp-client.ts'

export const SOURCE_ADDRESS = '127.0.0.1'
/** Number of concurrent joins, as on a busy tracker. */
const CONCURRENT_JOINS = 64
const JOIN_TIMEOUT_MS = 2000
/**
 * The kill comes after a random number of joins in this range: within half a second at about 10,000 joins per
 * second.
 */
const MIN_JOINS = 100
const MAX_JOINS = 5000

export type TrackerSetup = {
  readonly folder: string
  readonly dataDir: string
  readonly udpPort: number
  readonly httpPort: number
  readonly extraFlags?: readonly string[]
}

/**
 * Starts a tracker configured for crash tests: one response holds a whole swarm, and no peer expires during
 * the run.
 */
export const startTrackerWithSetup = (setup: TrackerSetup): Tracker =>
  startTracker({
    dataDir: setup.dataDir,
    log: join(setup.folder, 'tracker.log'),
    udpPort: setup.udpPort,
    httpPort: setup.httpPort,
    hosts: [SOURCE_ADDRESS],
    extraFlags: toFlags({
      // A join that is treated as a flood may get a response without being stored.
      'flood-threshold': 0,
      'allow-private-ips': 'on',
      'udp-max-response-size': '1472B',
      'udp-workers': 1,
      'log-level': 'info',
      // A small log size forces snapshots and compaction during the run.
      'snapshot-log-size': '1MiB',
      // At capacity a join gets a response but is not stored, which would look like data loss.
      memory: '512MiB',
    }).concat(setup.extraFlags ?? []),
  })

export type RoundsResult = {
  rounds: number
  acknowledgedJoins: number
  /** Number of joins in flight when the process died. They may or may not have been stored. */
  interrupted: number
  faults: Violation[]
  restartMs: number[]
  failed: string | undefined
}

export type Random = { below(n: number): number }

export async function runCrashRounds(
  setup: TrackerSetup,
  recorder: JoinRecorder,
  random: Random,
  rounds: number,
  print: (line: string) => void,
): Promise<RoundsResult> {
  const result: RoundsResult = {
    rounds: 0,
    acknowledgedJoins: 0,
    interrupted: 0,
    faults: [],
    restartMs: [],
    failed: undefined,
  }
  let tracker: Tracker | undefined
  let client: UdpClient | undefined
  try {
    for (let round = 0; round <= rounds; round++) {
      const begin = performance.now()
      tracker = startTrackerWithSetup(setup)
      await waitForTrackerReady(tracker)
      result.restartMs.push(performance.now() - begin)
      client = await UdpClient.open(SOURCE_ADDRESS, setup.udpPort, SOURCE_ADDRESS)
      const faults = await recorder.check(client)
      result.faults.push(...faults)
      if (faults.length > 0) {
        result.failed = `after ${round} kills: ${faults
          .slice(0, 3)
          .map((fault) => fault.what)
          .join('; ')}`
        return result
      }
      // The last start only verifies the data.
      if (round < rounds) result.interrupted += await killUnderLoad(tracker, client, recorder, random)
      client.close()
      result.rounds = round
      result.acknowledgedJoins = recorder.acknowledgedJoins
      if (round % 10 === 0)
        print(`round ${round} of ${rounds}: ${recorder.acknowledgedJoins} acknowledged joins, none lost`)
    }
  } catch (error) {
    result.failed = `round ${result.rounds + 1}: ${(error as Error).message}\n${logTail(join(setup.folder, 'tracker.log'))}`
  } finally {
    tracker?.program.kill('SIGKILL')
    await tracker?.program.stop()
  }
  return result
}

/**
 * Starts and kills the tracker once more, so that the newest log file ends with recently acknowledged
 * changes.
 */
export async function leaveLogTail(
  setup: TrackerSetup,
  recorder: JoinRecorder,
  random: Random,
): Promise<void> {
  const tracker = startTrackerWithSetup(setup)
  try {
    await waitForTrackerReady(tracker)
    const client = await UdpClient.open(SOURCE_ADDRESS, setup.udpPort, SOURCE_ADDRESS)
    await killUnderLoad(tracker, client, recorder, random)
    client.close()
  } finally {
    tracker.program.kill('SIGKILL')
    await tracker.program.stop()
  }
}

/** Returns a torrent whose swarm has room for another peer, or undefined if all are full. */
function pickOpenTorrent(recorder: JoinRecorder, random: Random): number | undefined {
  const from = random.below(recorder.torrents)
  for (let i = 0; i < recorder.torrents; i++) {
    const torrent = (from + i) % recorder.torrents
    if (!recorder.hasReachedMaxSwarmSize(torrent)) return torrent
  }
  return undefined
}

/** Kills the tracker during concurrent joins. Returns the number of joins that got no response. */
async function killUnderLoad(
  tracker: Tracker,
  client: UdpClient,
  recorder: JoinRecorder,
  random: Random,
): Promise<number> {
  let running = true
  let cutOff = 0
  let left = MIN_JOINS + random.below(MAX_JOINS - MIN_JOINS)
  const enough = Promise.withResolvers<void>()
  const joining = async (): Promise<void> => {
    while (running) {
      const torrent = pickOpenTorrent(recorder, random)
      if (torrent === undefined) return
      const response = await Promise.race([recorder.join(client, torrent, JOIN_TIMEOUT_MS), dead])
      if (response === undefined) cutOff++
      if (--left === 0) enough.resolve()
    }
  }
  let died = (): void => {}
  const dead = new Promise<undefined>((done) => {
    died = () => done(undefined)
  })
  const load = Promise.all(Array.from({ length: CONCURRENT_JOINS }, joining))
  await Promise.race([enough.promise, load])
  tracker.program.kill('SIGKILL')
  // Responses sent before the kill may still be in the socket buffer, and they count as acknowledgements.
  await tracker.program.stop()
  await client.waitUntilDrained()
  running = false
  died()
  await load
  return cutOff
}
