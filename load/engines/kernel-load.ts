// Announces of a model's peers, sent by the kernel (card.ts), alone or within a flood from forged addresses.
// A sample of the answers comes to a socket, so the kernel has checked their headers and sums, and is held
// against the model. Refuses: joins and scrapes; to call a round right of which it has seen no answer.

import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { parseIPv4 } from '@skep/wire/ip.ts'
import { CONNECT } from '@skep/wire/udp-tracker.ts'
import { cpuByThread } from '../bench/process-cost.ts'
import { type Model, sizeOf } from '../udp/model.ts'
import { type Random, seeded } from '../udp/random.ts'
import { writeAnnounce, writeConnect } from '../udp/requests.ts'
import { faultsOf, newTally, Swarms, Verifier } from '../udp/verify.ts'
import { type Cable, PORT } from './cables.ts'
import { Card, type Pace } from './card.ts'
import { FRAME_BYTES } from './programs.ts'

export const NUMWANT = 30
/** Forged datagrams for each honest one in a flood. */
export const FLOOD_TIMES = 10
const HOMES = { addresses: 1, sockets: 1 }
/** Where the parts of a frame begin. */
const [IP, UDP, BODY] = [14, 34, 42]
/** A connection ID is good for a minute (BEP 15). */
const ID_LIFE_MS = 45_000
const [CONNECT_AGAIN_MS, CONNECTS_MOST] = [100, 100]
/** A flood has at least so many forged frames before they repeat. */
const FRAMES_LEAST = 65_536

export type KernelRound = {
  /** Of honest announces. */
  readonly askedPerSecond: number
  readonly answersPerSecond: number
  readonly loss: number
  /** CPU microseconds of the server for an answer, in all and by name of the thread. */
  readonly cpuUs: number
  readonly threads: Record<string, number>
  readonly verified: number
  readonly faults: number
}

export class KernelLoad {
  private readonly cable: Cable
  private readonly model: Model
  private readonly socket: Socket
  private readonly card: Card
  private readonly verifier: Verifier
  private readonly random = seeded(1)
  private readonly frames: number
  /** Whose announce each place of the table has; it repeats where there are more places. */
  private readonly order: Uint32Array
  private filled = { atMs: Number.NEGATIVE_INFINITY, every: 0 }
  private verified = 0
  private connects = 0

  /** The tracker at the far end knows the model's peers, all at the address of this end. */
  static async open(cable: Cable, model: Model): Promise<KernelLoad> {
    const socket = createSocket({ type: 'udp4', recvBufferSize: 4 << 20 })
    socket.connect(PORT, cable.server.address)
    await once(socket, 'connect')
    return new KernelLoad(cable, model, socket)
  }

  private constructor(cable: Cable, model: Model, socket: Socket) {
    this.cable = cable
    this.model = model
    this.socket = socket
    this.frames = Math.ceil(Math.max(model.shape.peers, FRAMES_LEAST) / (FLOOD_TIMES + 1)) * (FLOOD_TIMES + 1)
    this.order = shuffled(model.shape.peers, this.random)
    this.card = new Card(cable, socket.address().port, this.frames)
    this.verifier = new Verifier(new Swarms(model, true), HOMES, 4, [parseIPv4(cable.client.address)!])
    socket.on('message', (answer) => {
      if (answer.length < 16 || answer.readInt32BE(0) !== CONNECT) this.verify(answer)
      else if (answer.readInt32BE(4) === this.connects) socket.emit('id', answer.subarray(8))
    })
  }

  /** As fast as they are answered. `pids`: whose CPU time is the server's. */
  saturate(window: number, ms: number, pids: readonly number[]): Promise<KernelRound> {
    return this.round({ window, perSecond: Number.POSITIVE_INFINITY }, 1, ms, pids)
  }

  /** At a fixed rate, whatever is answered. */
  flood(honestPerSecond: number, ms: number, pids: readonly number[]): Promise<KernelRound> {
    const every = FLOOD_TIMES + 1
    return this.round(
      { window: Number.MAX_SAFE_INTEGER, perSecond: honestPerSecond * every },
      every,
      ms,
      pids,
    )
  }

  /** One frame of `every` is honest. */
  private async round(pace: Pace, every: number, ms: number, pids: readonly number[]): Promise<KernelRound> {
    if (every !== this.filled.every || performance.now() - this.filled.atMs > ID_LIFE_MS) {
      const id = await this.connect()
      this.card.fill((frames) => this.write(frames, id, every))
      this.filled = { atMs: performance.now(), every }
    }
    const tally = Object.assign(this.verifier.tally, newTally())
    this.verified = 0
    const before = cpuByThread(pids)
    this.card.send(pace, Math.floor(this.random.unit() * this.frames), ms)
    const after = cpuByThread(pids)
    const { sent, answers, others } = this.card.counted()
    // Its answer comes behind the sample, and behind what the tracker has yet to read.
    await this.connect()
    // In a flood, what is only read from a buffer afterwards would have been lost in a longer one.
    const came = every === 1 ? this.card.counted().answers : answers
    const spent = [...after].map(([name, us]) => [name, (us - (before.get(name) ?? 0)) / answers] as const)
    const [asked, seconds] = [sent / every, ms / 1000]
    const unseen = answers > 0 && this.verified === 0 ? 1 : 0
    return {
      askedPerSecond: asked / seconds,
      answersPerSecond: answers / seconds,
      loss: Math.max(0, 1 - came / asked),
      cpuUs: spent.reduce((sum, [, us]) => sum + us, 0),
      threads: Object.fromEntries(spent.filter(([, us]) => us >= 0.01)),
      verified: this.verified,
      faults: faultsOf(tally) + tally.fewerThanThere + others + unseen,
    }
  }

  /** The 8 bytes of a connection ID. */
  private async connect(): Promise<Buffer> {
    const request = new Uint8Array(16)
    writeConnect(request, 0, ++this.connects)
    this.socket.send(request)
    const again = setInterval(() => this.socket.send(request), CONNECT_AGAIN_MS)
    const signal = AbortSignal.timeout(CONNECT_AGAIN_MS * CONNECTS_MOST)
    const [id] = await once(this.socket, 'id', { signal }).finally(() => clearInterval(again))
    return id as Buffer
  }

  private write(frames: Uint8Array, id: Buffer, every: number): void {
    const { model, random } = this
    const view = new DataView(frames.buffer, frames.byteOffset)
    const head = headOf(this.cable, this.socket.address().port)
    for (let i = 0, at = 0; i < this.frames; i++, at += FRAME_BYTES) {
      const peer = this.order[i % this.order.length]!
      const torrent = model.torrentOf[peer]!
      const rank = peer - model.start[torrent]!
      const [idHigh, idLow] = [id.readInt32BE(0), id.readInt32BE(4)]
      frames.set(head, at)
      // The ID is worth nothing at another address, which a tracker has to compute to find out.
      if (i % every !== 0) view.setUint16(at + IP + 14, 0x4000 + (random.next() & 0x7fff))
      writeAnnounce(frames, at + BODY, model, HOMES, {
        transaction: i,
        torrent,
        rank,
        event: 0,
        want: NUMWANT,
        idHigh,
        idLow,
      })
      view.setUint16(at + IP + 10, checksum(view, at + IP, at + UDP, 0))
      const sum = checksum(view, at + IP + 12, at + FRAME_BYTES, 17 + FRAME_BYTES - UDP)
      view.setUint16(at + UDP + 6, sum === 0 ? 0xffff : sum)
    }
  }

  private verify(answer: Buffer): void {
    const { model, verifier } = this
    this.verified++
    const place = answer.length < 8 ? this.frames : answer.readUInt32BE(4)
    const peer = place < this.frames ? this.order[place % this.order.length]! : -1
    const torrent = model.torrentOf[peer]
    if (torrent === undefined) verifier.tally.unknownTransaction++
    else {
      const [rank, size] = [peer - model.start[torrent]!, sizeOf(model, torrent)]
      verifier.announce(answer, 0, answer.length, torrent, rank, NUMWANT, size, model.seeders[torrent]!)
    }
  }
}

function shuffled(count: number, random: Random): Uint32Array {
  const order = new Uint32Array(count)
  for (let i = 0; i < count; i++) {
    const j = Math.floor(random.unit() * (i + 1))
    order[i] = order[j]!
    order[j] = i
  }
  return order
}

/** Ethernet, IPv4 and UDP, without checksums. */
function headOf({ client, server }: Cable, port: number): Uint8Array {
  return Uint8Array.from([
    ...Buffer.from(`${server.mac}${client.mac}`.replaceAll(':', ''), 'hex'),
    ...[8, 0, 0x45, 0, 0, FRAME_BYTES - IP, 0, 0, 0x40, 0, 64, 17, 0, 0],
    ...[...parseIPv4(client.address)!, ...parseIPv4(server.address)!],
    ...[port >>> 8, port & 0xff, PORT >>> 8, PORT & 0xff, 0, FRAME_BYTES - UDP, 0, 0],
  ])
}

/** RFC 1071. */
function checksum(view: DataView, from: number, to: number, more: number): number {
  let sum = more
  for (let at = from; at < to; at += 2) sum += view.getUint16(at)
  while (sum > 0xffff) sum = (sum & 0xffff) + (sum >>> 16)
  return sum ^ 0xffff
}
