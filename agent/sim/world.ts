// A deterministic, single-threaded network simulation: members, the links between them and a virtual clock.
// The seed determines the whole run.

import { type Timer, VirtualClock } from '@skep/testing/sim/clock.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { Candidate, TorrentEvent } from '../torrent/state/events.ts'
import { BLOCK_BYTES } from '../torrent/state/partial-piece.ts'
import { Member, type MemberOptions } from './member.ts'

/** A connection that delivers messages in order, after the latency of both ends. */
export class Link {
  private readonly world: World
  private readonly ends: readonly [Member, Member]
  private readonly numbers: readonly [number, number]
  private readonly lastArrivalMsBySender: [number, number] = [0, 0]
  private open = true

  constructor(world: World, ends: [Member, Member], numbers: [number, number]) {
    this.world = world
    this.ends = ends
    this.numbers = numbers
  }

  otherEnd(member: Member): Member {
    return this.ends[0] === member ? this.ends[1] : this.ends[0]
  }

  /** Returns the peer number under which `member` knows this link. */
  numberAt(member: Member): number {
    return this.numbers[this.ends[0] === member ? 0 : 1]
  }

  send(from: Member, event: TorrentEvent, data: number): void {
    const to = this.otherEnd(from)
    const side = this.ends[0] === from ? 0 : 1
    let at = this.world.clock.now() + from.options.latencyMs + to.options.latencyMs
    if (event.kind === 'block') {
      at = Math.max(at, to.downlinkFreeAtMs) + (event.length * 1000) / to.options.downBytesPerSecond
      to.downlinkFreeAtMs = at
    }
    at = Math.max(at, this.lastArrivalMsBySender[side])
    this.lastArrivalMsBySender[side] = at
    this.world.clock.after(at - this.world.clock.now(), () => {
      if (this.open) to.deliver(this, event, data)
    })
  }

  disconnect(reason: string): void {
    if (!this.open) return
    this.open = false
    this.world.trace(`${this.ends[0].name} - ${this.ends[1].name}: ${reason}`)
    for (const end of this.ends) this.world.clock.after(0, () => end.forgetPeer(this.numberAt(end)))
  }
}

export class World {
  readonly clock = new VirtualClock()
  readonly random: Random
  readonly contents: Contents
  /** The simulated agents that are currently online, by IP address. */
  readonly members = new Map<string, Member>()
  private readonly tickTimers = new Map<Member, Timer>()
  readonly failures: string[] = []
  readonly traceLines: string[] = []
  readonly diskMs = 5
  private numbers = 0

  constructor(random: Random, piecesCount: number, pieceLengthBytes: number) {
    this.random = random
    this.contents = makeContents(piecesCount, pieceLengthBytes)
  }

  join(options: MemberOptions): Member {
    const member = new Member(this, this.contents, options, this.random.fork())
    this.members.set(options.address, member)
    this.tickTimers.set(
      member,
      this.clock.every(1000, () => member.handleEvent({ kind: 'tick' })),
    )
    return member
  }

  connect(a: Member, b: Member): void {
    const link = new Link(this, [a, b], [++this.numbers, ++this.numbers])
    for (const end of [a, b]) end.links.set(link.numberAt(end), link)
    for (const [end, incoming] of [
      [a, false],
      [b, true],
    ] as const) {
      const { address, peerId } = link.otherEnd(end)
      const peer = link.numberAt(end)
      end.handleEvent({
        kind: 'connected',
        peer,
        address,
        port: 6881,
        incoming,
        peerId,
        fast: true,
        extended: true,
      })
      const [maxRequests, metadataBytes] = [1000, 0]
      this.clock.after(end.options.latencyMs, () =>
        end.handleEvent({
          kind: 'extended-handshake',
          peer,
          maxRequests,
          metadataBytes,
          listenPort: 6881,
          uploadOnly: false,
          pex: true,
        }),
      )
    }
  }

  dial(from: Member, { address, port }: Candidate): void {
    this.clock.after(from.options.latencyMs * 2, () => {
      const to = this.members.get(address)
      if (to === undefined || to === from) from.handleEvent({ kind: 'unreachable', address, port })
      else this.connect(from, to)
    })
  }

  leave(member: Member): void {
    if (member.hasLeft) return
    for (const link of [...member.links.values()]) link.disconnect(`${member.name} leaves`)
    member.hasLeft = true
    this.members.delete(member.address)
    this.clock.cancel(this.tickTimers.get(member)!)
    this.tickTimers.delete(member)
  }

  fail(message: string): void {
    this.failures.push(`${(this.clock.now() / 1000).toFixed(3)} s: ${message}`)
  }

  trace(message: string): void {
    this.traceLines.push(`${(this.clock.now() / 1000).toFixed(3)} s: ${message}`)
  }
}

export const makeContents = (piecesCount: number, pieceLengthBytes: number): Contents => {
  // Make the last piece and its last block short.
  const lengthBytes = (piecesCount - 1) * pieceLengthBytes + Math.min(pieceLengthBytes, BLOCK_BYTES + 1000)
  const file = { path: ['swarm'], lengthBytes, offsetBytes: 0 }
  return {
    infoHashV1: new Uint8Array(20),
    infoHashV2: null,
    name: 'swarm',
    private: false,
    folder: false,
    files: [{ ...file, padding: false, executable: false, piecesRoot: null }],
    lengthBytes,
    pieceLengthBytes,
    piecesCount,
    pieceHashes: null,
    infoBytes: new Uint8Array(),
  }
}
