// Trials of the agent against hostile peers. With one honest peer present, the download must be correct,
// waste almost nothing, drop the offenders and use little extra memory. With only hostile peers, the agent
// must accept no wrong piece. Speed is reported but not asserted.

import { hash } from 'node:crypto'
import { closeSync, existsSync, openSync, readSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type ClientSetup, CONTROL_PORT_OFFSET, type Contender } from '@skep/load/bench/agent/clients.ts'
import type { Content } from '@skep/load/bench/agent/content.ts'
import {
  startClient,
  startSimulatedPeers,
  type TransferContext,
  type TransferResult,
  transfer,
} from '@skep/load/bench/agent/transfer.ts'
import { Remote } from '@skep/testing/harness/agent-client.ts'
import { BEHAVIORS } from '@skep/testing/harness/peers/behaviors.ts'
import { magnetLink } from '@skep/wire/bittorrent/magnet.ts'

const HONEST = 'honest'
/**
 * Upload rate of the honest peer in bytes per second. It is limited so that the hostile peers have time to
 * act on any machine.
 */
const HONEST_RATE = 40_000_000
const PEERS_PER_BEHAVIOR = 3
const MAX_WASTED = 0.02
/** Maximum increase in peak memory over a run without hostile peers, in bytes. */
const MAX_EXTRA_MEMORY = 48e6
const ALONE_MS = 4000
const LEECHER = 2

export type Trial = {
  readonly way: string
  readonly does: string
  readonly failed: string | undefined
  readonly moved?: TransferResult
  /** Wasted bytes as a fraction of the content. */
  readonly wasted?: number
  readonly banned?: number
  /** Number of hostile peers still connected at the end. */
  readonly left?: number
}

export const HOSTILE_BEHAVIORS = Object.keys(BEHAVIORS).filter((way) => way !== HONEST)

type Seen = { wasted: number; banned: number; left: number }

const remoteOf = ({ address, port, home }: ClientSetup): Promise<Remote> =>
  Remote.open(address, port + CONTROL_PORT_OFFSET, join(home, 'data'))

async function readAgentStats(place: ClientSetup, content: Content): Promise<Seen> {
  const response = await fetch(`http://${place.address}:${place.port + CONTROL_PORT_OFFSET}/metrics`)
  const text = await response.text()
  const value = (name: string): number =>
    Number(new RegExp(`^skep_agent_${name} (\\S+)`, 'm').exec(text)?.[1])
  const remote = await remoteOf(place)
  const torrent = Buffer.from(content.infoHash).toString('hex')
  const { peers = [] } = await remote.ask({ command: 'show', torrent, parts: ['peers'] })
  remote.close()
  return {
    wasted: value('wasted_bytes_total') / content.bytes,
    banned: value('banned_peers_total'),
    // The hostile peers are the second simulated group, in 10.99.2.0/24.
    left: peers.filter(({ peer }) => peer.startsWith('10.99.2.')).length,
  }
}

/**
 * Runs a download with one honest peer and hostile peers of one behavior. `undisturbed` is the baseline
 * result. If `way` is undefined, this run is the baseline.
 */
export async function trialWithHonestPeer(
  world: TransferContext,
  ours: Contender,
  whole: Content,
  way: string | undefined,
  undisturbed?: TransferResult,
): Promise<Trial> {
  const { does, gone, banned, magnet, dht } =
    way === undefined ? { does: 'no hostile peers' } : BEHAVIORS[way]!(HONEST_RATE)
  const client =
    dht === true ? { ...ours, command: (p: ClientSetup) => [...ours.command(p), '--dht', 'on'] } : ours
  const link = magnetLink({ infoHashV1: whole.infoHash, infoHashV2: null, trackers: [world.tracker.url] })
  const content = magnet === true ? { ...whole, magnet: link } : whole
  const played = [
    { way: HONEST, count: 1, rate: HONEST_RATE },
    ...(way === undefined ? [] : [{ way, count: PEERS_PER_BEHAVIOR }]),
  ]
  const result = { way: way ?? 'none', does }
  let seen: Seen | undefined
  try {
    const shape = { seeders: 0, leechers: 1, played }
    const moved = await transfer(world, client, content, shape, async (place) => {
      seen = await readAgentStats(place, content)
    })
    const { wasted, left } = seen!
    const extraMemory = moved.anonymousBytes - (undisturbed ?? moved).anonymousBytes
    const faults = [
      wasted > MAX_WASTED && `${(100 * wasted).toFixed(1)} % wasted`,
      gone === true && left > 0 && `${left} hostile peers are still connected`,
      banned === true &&
        seen!.banned < PEERS_PER_BEHAVIOR &&
        `only ${seen!.banned} of ${PEERS_PER_BEHAVIOR} banned`,
      extraMemory > MAX_EXTRA_MEMORY && `${(extraMemory / 1e6).toFixed(0)} MB more memory`,
    ].filter((fault) => fault !== false)
    return { ...result, moved, ...seen!, failed: faults.length === 0 ? undefined : faults.join(', ') }
  } catch (error) {
    return { ...result, ...seen, failed: (error as Error).message }
  }
}

/** Runs a download with only hostile peers. Every piece that the agent reports having must be correct. */
export async function trialWithoutHonestPeer(
  world: TransferContext,
  ours: Contender,
  content: Content,
  way: string,
): Promise<Trial> {
  const result = { way: `only ${way}`, does: BEHAVIORS[way]!(HONEST_RATE).does }
  world.tracker.forget()
  const [at, port] = [world.nextPort(), world.nextPort()]
  const dial = `10.99.0.${LEECHER}:${port}`
  const bad = await startSimulatedPeers(world, content, {
    way,
    count: PEERS_PER_BEHAVIOR,
    dial,
    number: 1,
    port: at,
  })
  const { server, place } = await startClient(world, ours, [content], { number: LEECHER, port })
  try {
    await sleep(ALONE_MS)
    if (!server.alive()) return { ...result, failed: await server.exited }
    const remote = await remoteOf(place)
    const torrent = Buffer.from(content.infoHash).toString('hex')
    const { pieces } = await remote.ask({ command: 'show', torrent, parts: ['pieces'] })
    const wrong = wrongPieces(content, place.folder, Buffer.from(pieces?.have ?? '', 'base64'))
    const seen = await readAgentStats(place, content)
    remote.close()
    return { ...result, ...seen, failed: wrong === 0 ? undefined : `${wrong} corrupt pieces were accepted` }
  } catch (error) {
    return { ...result, failed: (error as Error).message }
  } finally {
    await Promise.all([server.stop(), bad.server.stop()])
  }
}

/** Returns the number of pieces in the bitfield `have` (high bit first) that fail their hash check. */
function wrongPieces(content: Content, folder: string, have: Uint8Array): number {
  const path = join(folder, content.name)
  let wrong = 0
  if (!existsSync(path)) return have.some((byte) => byte !== 0) ? 1 : 0
  const file = openSync(path, 'r')
  const piece = Buffer.alloc(content.pieceBytes)
  for (let i = 0; i * content.pieceBytes < content.bytes; i++) {
    if (((have[i >> 3] ?? 0) & (0x80 >> (i & 7))) === 0) continue
    const length = readSync(file, piece, 0, content.pieceBytes, i * content.pieceBytes)
    const digest = hash('sha1', piece.subarray(0, length), 'buffer')
    if (!digest.equals(content.pieceHashes.subarray(20 * i, 20 * i + 20))) wrong++
  }
  closeSync(file)
  return wrong
}
