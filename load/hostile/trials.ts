// An agent of ours downloads beside bad peers: with an honest one it ends with equal bytes, next to nothing
// wasted, the offender gone and memory as without; with bad ones alone it takes no wrong byte. Refuses: to
// judge speed, which is printed.

import { hash } from 'node:crypto'
import { closeSync, existsSync, openSync, readSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { magnetLink } from '@skep/wire/magnet.ts'
import { CONTROL_ABOVE, type Contender, type Place } from '../agent/contenders.ts'
import type { Content } from '../agent/content.ts'
import { Remote } from '../agent/remote.ts'
import { startClient, startPlayed, type Transferred, transfer, type World } from '../agent/transfer.ts'
import { WAYS } from './ways.ts'

const HONEST = 'honest'
/** Bytes a second of the honest one: bad peers have some time, whatever the machine. */
const HONEST_RATE = 40_000_000
const EACH = 3
const WASTED_MOST = 0.02
/** More than without bad peers, at the worst moment. */
const MORE_MEMORY_MOST = 48e6
const ALONE_MS = 4000
const LEECHER = 2

export type Trial = {
  readonly way: string
  readonly does: string
  readonly failed: string | undefined
  readonly moved?: Transferred
  /** Part of the content. */
  readonly wasted?: number
  readonly banned?: number
  /** Bad peers that are connected in the end. */
  readonly left?: number
}

export const HOSTILE_WAYS = Object.keys(WAYS).filter((way) => way !== HONEST)

type Seen = { wasted: number; banned: number; left: number }

const remoteOf = ({ address, port, home }: Place): Promise<Remote> =>
  Remote.open(address, port + CONTROL_ABOVE, join(home, 'data'))

async function look(place: Place, content: Content): Promise<Seen> {
  const answer = await fetch(`http://${place.address}:${place.port + CONTROL_ABOVE}/metrics`)
  const text = await answer.text()
  const value = (name: string): number =>
    Number(new RegExp(`^skep_agent_${name} (\\S+)`, 'm').exec(text)?.[1])
  const remote = await remoteOf(place)
  const torrent = Buffer.from(content.infoHash).toString('hex')
  const { peers = [] } = await remote.ask({ command: 'show', torrent, parts: ['peers'] })
  remote.close()
  return {
    wasted: value('wasted_bytes_total') / content.bytes,
    banned: value('banned_peers_total'),
    // The first address of the second network and on: those of the way.
    left: peers.filter(({ peer }) => peer.startsWith('10.99.2.')).length,
  }
}

/** `undisturbed`: the same without bad peers; undefined: this is it. */
export async function beside(
  world: World,
  ours: Contender,
  whole: Content,
  way: string | undefined,
  undisturbed?: Transferred,
): Promise<Trial> {
  const { does, gone, banned, magnet, dht } =
    way === undefined ? { does: 'nobody bad' } : WAYS[way]!(HONEST_RATE)
  const client = dht === true ? { ...ours, command: (p: Place) => [...ours.command(p), '--dht', 'on'] } : ours
  const link = magnetLink({ infoHashV1: whole.infoHash, infoHashV2: null, trackers: [world.tracker.url] })
  const content = magnet === true ? { ...whole, magnet: link } : whole
  const played = [
    { way: HONEST, count: 1, rate: HONEST_RATE },
    ...(way === undefined ? [] : [{ way, count: EACH }]),
  ]
  const result = { way: way ?? 'none', does }
  let seen: Seen | undefined
  try {
    const shape = { seeders: 0, leechers: 1, played }
    const moved = await transfer(world, client, content, shape, async (place) => {
      seen = await look(place, content)
    })
    const { wasted, left } = seen!
    const more = moved.anonymousBytes - (undisturbed ?? moved).anonymousBytes
    const faults = [
      wasted > WASTED_MOST && `${(100 * wasted).toFixed(1)} % wasted`,
      gone === true && left > 0 && `${left} of them still connected`,
      banned === true && seen!.banned < EACH && `only ${seen!.banned} of ${EACH} banned`,
      more > MORE_MEMORY_MOST && `${(more / 1e6).toFixed(0)} MB more memory`,
    ].filter((fault) => fault !== false)
    return { ...result, moved, ...seen!, failed: faults.length === 0 ? undefined : faults.join(', ') }
  } catch (error) {
    return { ...result, ...seen, failed: (error as Error).message }
  }
}

/** Only such peers: whatever it says that it has must be right. */
export async function alone(world: World, ours: Contender, content: Content, way: string): Promise<Trial> {
  const result = { way: `only ${way}`, does: WAYS[way]!(HONEST_RATE).does }
  world.tracker.forget()
  const [at, port] = [world.nextPort(), world.nextPort()]
  const dial = `10.99.0.${LEECHER}:${port}`
  const bad = await startPlayed(world, content, { way, count: EACH, dial, number: 1, port: at })
  const { server, place } = await startClient(world, ours, [content], { number: LEECHER, port })
  try {
    await sleep(ALONE_MS)
    if (!server.alive()) return { ...result, failed: await server.ended }
    const remote = await remoteOf(place)
    const torrent = Buffer.from(content.infoHash).toString('hex')
    const { pieces } = await remote.ask({ command: 'show', torrent, parts: ['pieces'] })
    const wrong = wrongPieces(content, place.folder, Buffer.from(pieces?.have ?? '', 'base64'))
    const seen = await look(place, content)
    remote.close()
    return { ...result, ...seen, failed: wrong === 0 ? undefined : `${wrong} wrong pieces were taken` }
  } catch (error) {
    return { ...result, failed: (error as Error).message }
  } finally {
    await Promise.all([server.stop(), bad.server.stop()])
  }
}

/** Of those that it says it has. `have`: a bit a piece, high bit first. */
function wrongPieces(content: Content, folder: string, have: Uint8Array): number {
  const path = join(folder, content.name)
  let wrong = 0
  if (!existsSync(path)) return have.some((byte) => byte !== 0) ? 1 : 0
  const file = openSync(path, 'r')
  const piece = Buffer.alloc(content.pieceBytes)
  for (let i = 0; i * content.pieceBytes < content.bytes; i++) {
    if (((have[i >> 3] ?? 0) & (0x80 >> (i & 7))) === 0) continue
    const length = readSync(file, piece, 0, content.pieceBytes, i * content.pieceBytes)
    const sum = hash('sha1', piece.subarray(0, length), 'buffer')
    if (!sum.equals(content.pieceHashes.subarray(20 * i, 20 * i + 20))) wrong++
  }
  closeSync(file)
  return wrong
}
