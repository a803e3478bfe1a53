// Sends announces for a model's peers with the in-kernel generator (packet-generator.ts), alone or mixed into
// a flood from spoofed addresses. A sample of the responses is delivered to a socket, so the kernel validates
// their headers and checksums, and is then checked against the model. A round in which no response was
// sampled counts as faulty.

import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { parseIPv4 } from '@skep/wire/net/ip.ts'
import { CONNECT } from '@skep/wire/tracker/udp-tracker.ts'
import { type Model, sizeOf } from '../../generator/model.ts'
import { type Random, seeded } from '../../generator/random.ts'
import { writeAnnounce, writeConnect } from '../../generator/requests.ts'
import { faultsOf, newTally, Swarms, Verifier } from '../../generator/verify.ts'
import { cpuByThread } from '../../stats/process-cost.ts'
import { FrameGenerator, type Pace } from './packet-generator.ts'
import { FRAME_BYTES } from './programs.ts'
import { PORT, type VethPair } from './veth.ts'

export const NUMWANT = 30
/** Spoofed datagrams per legitimate one during a flood. */
export const FLOOD_TIMES = 10
const SOURCE_LAYOUT = { addresses: 1, sockets: 1 }
/** Byte offsets of the IP header, the UDP header and the payload in a frame. */
const [IP, UDP, BODY] = [14, 34, 42]
/** Age at which the connection ID is renewed. BEP 15 lets a client use one for a minute. */
const ID_RENEW_MS = 45_000
const [CONNECT_RETRY_MS, MAX_CONNECTS] = [100, 100]
/** Minimum size of the frame table, so that spoofed frames do not repeat sooner. */
const MIN_FRAMES = 65_536

export type KernelRound = {
  /** Legitimate announces sent per second. */
  readonly requestsPerSecond: number
  readonly responsesPerSecond: number
  readonly loss: number
  /** Server CPU microseconds per response. `threads` breaks it down by thread name. */
  readonly cpuUs: number
  readonly threads: Record<string, number>
  readonly verified: number
  readonly faults: number
}

export class KernelLoad {
  private readonly veth: VethPair
  private readonly model: Model
  private readonly socket: Socket
  private readonly frameGenerator: FrameGenerator
  private readonly verifier: Verifier
  private readonly random = seeded(1)
  private readonly frames: number
  /** The peer for each position in the frame table. It repeats if the table is larger than the population. */
  private readonly order: Uint32Array
  private filled = { atMs: Number.NEGATIVE_INFINITY, every: 0 }
  private verified = 0
  private connects = 0

  /** Opens a load. The tracker must already know the model's peers, all at the client end's address. */
  static async open(veth: VethPair, model: Model): Promise<KernelLoad> {
    const socket = createSocket({ type: 'udp4', recvBufferSize: 4 << 20 })
    socket.connect(PORT, veth.server.address)
    await once(socket, 'connect')
    return new KernelLoad(veth, model, socket)
  }

  private constructor(veth: VethPair, model: Model, socket: Socket) {
    this.veth = veth
    this.model = model
    this.socket = socket
    this.frames = Math.ceil(Math.max(model.shape.peers, MIN_FRAMES) / (FLOOD_TIMES + 1)) * (FLOOD_TIMES + 1)
    this.order = shuffled(model.shape.peers, this.random)
    this.frameGenerator = new FrameGenerator(veth, socket.address().port, this.frames)
    this.verifier = new Verifier(new Swarms(model, true), SOURCE_LAYOUT, 4, [parseIPv4(veth.client.address)!])
    socket.on('message', (response) => {
      if (response.length < 16 || response.readInt32BE(0) !== CONNECT) this.verify(response)
      else if (response.readInt32BE(4) === this.connects) socket.emit('id', response.subarray(8))
    })
  }

  /** Sends as fast as responses arrive. `pids` are the processes whose CPU time counts as the server's. */
  saturate(window: number, ms: number, pids: readonly number[]): Promise<KernelRound> {
    return this.round({ window, perSecond: Number.POSITIVE_INFINITY }, 1, ms, pids)
  }

  /** Sends a flood at a fixed rate, regardless of responses. */
  flood(honestPerSecond: number, ms: number, pids: readonly number[]): Promise<KernelRound> {
    const every = FLOOD_TIMES + 1
    return this.round(
      { window: Number.MAX_SAFE_INTEGER, perSecond: honestPerSecond * every },
      every,
      ms,
      pids,
    )
  }

  /** Runs one round in which one of every `every` frames is legitimate. */
  private async round(pace: Pace, every: number, ms: number, pids: readonly number[]): Promise<KernelRound> {
    if (every !== this.filled.every || performance.now() - this.filled.atMs > ID_RENEW_MS) {
      const id = await this.connect()
      this.frameGenerator.fill((frames) => this.write(frames, id, every))
      this.filled = { atMs: performance.now(), every }
    }
    const tally = Object.assign(this.verifier.tally, newTally())
    this.verified = 0
    const before = cpuByThread(pids)
    this.frameGenerator.send(pace, Math.floor(this.random.unit() * this.frames), ms)
    const after = cpuByThread(pids)
    const { sent, answers: responses, others } = this.frameGenerator.counted()
    // This connect is a barrier. Its response arrives after the samples and after the tracker's backlog.
    await this.connect()
    // In a flood, ignore responses that come from a backlog afterwards. A longer flood would have lost them.
    const received = every === 1 ? this.frameGenerator.counted().answers : responses
    const spent = [...after].map(([name, us]) => [name, (us - (before.get(name) ?? 0)) / responses] as const)
    const [legitimateSent, seconds] = [sent / every, ms / 1000]
    const unseen = responses > 0 && this.verified === 0 ? 1 : 0
    return {
      requestsPerSecond: legitimateSent / seconds,
      responsesPerSecond: responses / seconds,
      loss: Math.max(0, 1 - received / legitimateSent),
      cpuUs: spent.reduce((sum, [, us]) => sum + us, 0),
      threads: Object.fromEntries(spent.filter(([, us]) => us >= 0.01)),
      verified: this.verified,
      faults: faultsOf(tally) + tally.fewerThanAvailable + others + unseen,
    }
  }

  /** Returns a new 8-byte connection ID. */
  private async connect(): Promise<Buffer> {
    const request = new Uint8Array(16)
    writeConnect(request, 0, ++this.connects)
    this.socket.send(request)
    const retry = setInterval(() => this.socket.send(request), CONNECT_RETRY_MS)
    const signal = AbortSignal.timeout(CONNECT_RETRY_MS * MAX_CONNECTS)
    const [id] = await once(this.socket, 'id', { signal }).finally(() => clearInterval(retry))
    return id as Buffer
  }

  private write(frames: Uint8Array, id: Buffer, every: number): void {
    const { model, random } = this
    const view = new DataView(frames.buffer, frames.byteOffset)
    const head = headOf(this.veth, this.socket.address().port)
    for (let i = 0, at = 0; i < this.frames; i++, at += FRAME_BYTES) {
      const peer = this.order[i % this.order.length]!
      const torrent = model.torrentOf[peer]!
      const rank = peer - model.start[torrent]!
      const [idHigh, idLow] = [id.readInt32BE(0), id.readInt32BE(4)]
      frames.set(head, at)
      // Spoof the source address. The connection ID is invalid there, and the tracker must compute it to find
      // out.
      if (i % every !== 0) view.setUint16(at + IP + 14, 0x4000 + (random.next() & 0x7fff))
      writeAnnounce(frames, at + BODY, model, SOURCE_LAYOUT, {
        transaction: i,
        torrent,
        rank,
        event: 0,
        numWant: NUMWANT,
        idHigh,
        idLow,
      })
      view.setUint16(at + IP + 10, checksum(view, at + IP, at + UDP, 0))
      const sum = checksum(view, at + IP + 12, at + FRAME_BYTES, 17 + FRAME_BYTES - UDP)
      view.setUint16(at + UDP + 6, sum === 0 ? 0xffff : sum)
    }
  }

  private verify(response: Buffer): void {
    const { model, verifier } = this
    this.verified++
    const position = response.length < 8 ? this.frames : response.readUInt32BE(4)
    const peer = position < this.frames ? this.order[position % this.order.length]! : -1
    const torrent = model.torrentOf[peer]
    if (torrent === undefined) verifier.tally.unknownTransaction++
    else {
      const [rank, size] = [peer - model.start[torrent]!, sizeOf(model, torrent)]
      verifier.announce(response, 0, response.length, torrent, rank, NUMWANT, size, model.seeders[torrent]!)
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

/** Returns the Ethernet, IPv4 and UDP headers, without checksums. */
function headOf({ client, server }: VethPair, port: number): Uint8Array {
  return Uint8Array.from([
    ...Buffer.from(`${server.mac}${client.mac}`.replaceAll(':', ''), 'hex'),
    ...[8, 0, 0x45, 0, 0, FRAME_BYTES - IP, 0, 0, 0x40, 0, 64, 17, 0, 0],
    ...[...parseIPv4(client.address)!, ...parseIPv4(server.address)!],
    ...[port >>> 8, port & 0xff, PORT >>> 8, PORT & 0xff, 0, FRAME_BYTES - UDP, 0, 0],
  ])
}

/** Computes the Internet checksum (RFC 1071). */
function checksum(view: DataView, from: number, to: number, more: number): number {
  let sum = more
  for (let at = from; at < to; at += 2) sum += view.getUint16(at)
  while (sum > 0xffff) sum = (sum & 0xffff) + (sum >>> 16)
  return sum ^ 0xffff
}
