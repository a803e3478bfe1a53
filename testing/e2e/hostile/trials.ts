// Trials of the agent against hostile peers. With one honest peer present, the download must be correct,
// waste almost nothing, drop the offenders and use little extra memory. With only hostile peers, the agent
// must accept no wrong piece. Speed is reported but not asserted.

import { hash } from 'node:crypto'
import { closeSync, existsSync, openSync, readSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { agentMetrics } from '@skep/agent/harness/agent.ts'
import { AgentClient } from '@skep/agent/harness/agent-client.ts'
import {
  type BenchClient,
  type ClientSetup,
  CONTROL_PORT_OFFSET,
  skepClient,
} from '@skep/load/bench/agent/clients.ts'
import type { Content } from '@skep/load/bench/agent/content.ts'
import {
  measureTransfer,
  startClient,
  startSimulatedPeers,
  type TransferContext,
  type TransferResult,
} from '@skep/load/bench/agent/transfer.ts'
import { BEHAVIORS } from '@skep/testing/harness/peers/behaviors.ts'
import { magnetLink } from '@skep/wire/bittorrent/magnet.ts'

const HONEST_BEHAVIOR = 'honest'
/**
 * Upload rate of the honest peer in bytes per second. It is limited so that the hostile peers have time to
 * act on any machine.
 */
const HONEST_BYTES_PER_SECOND = 40_000_000
const PEERS_PER_BEHAVIOR = 3
const MAX_WASTED_FRACTION = 0.02
/** Maximum increase in peak memory over a run without hostile peers, in bytes. */
const MAX_EXTRA_MEMORY_BYTES = 48e6
const WITHOUT_HONEST_PEER_MS = 4000
const LEECHER_NUMBER = 2

export type Trial = {
  readonly behavior: string
  readonly does: string
  readonly failed: string | undefined
  readonly transfer?: TransferResult
  /** Wasted bytes as a fraction of the content. */
  readonly wasted?: number
  readonly banned?: number
  /** Number of hostile peers still connected at the end. */
  readonly stillConnected?: number
}

export const HOSTILE_BEHAVIORS = Object.keys(BEHAVIORS).filter((way) => way !== HONEST_BEHAVIOR)

type AgentStats = { wasted: number; banned: number; stillConnected: number }

function openAgentClient({ address, port, stateDir }: ClientSetup): Promise<AgentClient> {
  return AgentClient.open(address, port + CONTROL_PORT_OFFSET, join(stateDir, 'data'))
}

async function readAgentStats(place: ClientSetup, content: Content): Promise<AgentStats> {
  const control = `${place.address}:${place.port + CONTROL_PORT_OFFSET}`
  const text = (await agentMetrics({ control, dataDir: join(place.stateDir, 'data') }))!
  const value = (name: string): number =>
    Number(new RegExp(`^skep_agent_${name} (\\S+)`, 'm').exec(text)?.[1])
  const remote = await openAgentClient(place)
  const torrent = Buffer.from(content.infoHash).toString('hex')
  const { peers = [] } = await remote.request({ command: 'show', torrent, parts: ['peers'] })
  remote.close()
  return {
    wasted: value('wasted_bytes_total') / content.fileBytes,
    banned: value('banned_peers_total'),
    // The hostile peers are the second simulated group, in 10.99.2.0/24.
    stillConnected: peers.filter(({ peer }) => peer.startsWith('10.99.2.')).length,
  }
}

/**
 * Runs a download with one honest peer and hostile peers of one behavior. `undisturbed` is the baseline
 * result. If `way` is undefined, this run is the baseline.
 */
export async function trialWithHonestPeer(
  context: TransferContext,
  ours: BenchClient,
  whole: Content,
  behavior: string | undefined,
  undisturbed?: TransferResult,
): Promise<Trial> {
  const { description, mustDisconnect, mustBan, magnet, dht } =
    behavior === undefined
      ? { description: 'no hostile peers' }
      : BEHAVIORS[behavior]!(HONEST_BYTES_PER_SECOND)
  const client = dht === true ? skepClient({ name: ours.name, dht: 'on' }) : ours
  const link = magnetLink({ infoHashV1: whole.infoHash, infoHashV2: null, trackers: [context.tracker.url] })
  const content = magnet === true ? { ...whole, magnetLink: link } : whole
  const simulatedPeers = [
    { behavior: HONEST_BEHAVIOR, count: 1, rate: HONEST_BYTES_PER_SECOND },
    ...(behavior === undefined ? [] : [{ behavior, count: PEERS_PER_BEHAVIOR }]),
  ]
  const result = { behavior: behavior ?? 'none', does: description }
  let seen: AgentStats | undefined
  try {
    const shape = { seeders: 0, leechers: 1, simulatedPeers }
    const moved = await measureTransfer(context, client, content, shape, async (place) => {
      seen = await readAgentStats(place, content)
    })
    const { wasted, stillConnected } = seen!
    const extraMemory = moved.peakAnonymousMemoryBytes - (undisturbed ?? moved).peakAnonymousMemoryBytes
    const faults = [
      wasted > MAX_WASTED_FRACTION && `${(100 * wasted).toFixed(1)} % wasted`,
      mustDisconnect === true && stillConnected > 0 && `${stillConnected} hostile peers are still connected`,
      mustBan === true &&
        seen!.banned < PEERS_PER_BEHAVIOR &&
        `only ${seen!.banned} of ${PEERS_PER_BEHAVIOR} banned`,
      extraMemory > MAX_EXTRA_MEMORY_BYTES && `${(extraMemory / 1e6).toFixed(0)} MB more memory`,
    ].filter((fault) => fault !== false)
    return {
      ...result,
      transfer: moved,
      ...seen!,
      failed: faults.length === 0 ? undefined : faults.join(', '),
    }
  } catch (error) {
    return { ...result, ...seen, failed: (error as Error).message }
  }
}

/** Runs a download with only hostile peers. Every piece that the agent reports having must be correct. */
export async function trialWithoutHonestPeer(
  context: TransferContext,
  ours: BenchClient,
  content: Content,
  behavior: string,
): Promise<Trial> {
  const result = {
    behavior: `only ${behavior}`,
    does: BEHAVIORS[behavior]!(HONEST_BYTES_PER_SECOND).description,
  }
  context.tracker.clearSwarms()
  const [at, port] = [context.nextPort(), context.nextPort()]
  const dial = `10.99.0.${LEECHER_NUMBER}:${port}`
  const bad = await startSimulatedPeers(context, content, {
    behavior,
    count: PEERS_PER_BEHAVIOR,
    dial,
    addressOctet: 1,
    port: at,
  })
  const { clientProcess, setup } = await startClient(context, ours, [content], {
    addressOctet: LEECHER_NUMBER,
    port,
  })
  try {
    await sleep(WITHOUT_HONEST_PEER_MS)
    if (!clientProcess.alive()) return { ...result, failed: await clientProcess.exited }
    const remote = await openAgentClient(setup)
    const torrent = Buffer.from(content.infoHash).toString('hex')
    const { pieces } = await remote.request({ command: 'show', torrent, parts: ['pieces'] })
    const wrong = countCorruptPieces(content, setup.contentDir, Buffer.from(pieces?.have ?? '', 'base64'))
    const seen = await readAgentStats(setup, content)
    remote.close()
    return { ...result, ...seen, failed: wrong === 0 ? undefined : `${wrong} corrupt pieces were accepted` }
  } catch (error) {
    return { ...result, failed: (error as Error).message }
  } finally {
    await Promise.all([clientProcess.stop(), bad.clientProcess.stop()])
  }
}

/** Returns the number of pieces in the bitfield `have` (high bit first) that fail their hash check. */
function countCorruptPieces(content: Content, folder: string, have: Uint8Array): number {
  const path = join(folder, content.fileName)
  let wrong = 0
  if (!existsSync(path)) return have.some((byte) => byte !== 0) ? 1 : 0
  const file = openSync(path, 'r')
  const piece = Buffer.alloc(content.pieceBytes)
  for (let i = 0; i * content.pieceBytes < content.fileBytes; i++) {
    if (((have[i >> 3] ?? 0) & (0x80 >> (i & 7))) === 0) continue
    const length = readSync(file, piece, 0, content.pieceBytes, i * content.pieceBytes)
    const digest = hash('sha1', piece.subarray(0, length), 'buffer')
    if (!digest.equals(content.pieceHashes.subarray(20 * i, 20 * i + 20))) wrong++
  }
  closeSync(file)
  return wrong
}
