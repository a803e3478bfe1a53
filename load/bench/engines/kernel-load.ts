// Sends announces for a model's peers with the in-kernel generator (packet-generator.ts), alone or mixed into
// a flood from spoofed addresses. A sample of the responses is delivered to a socket, so the kernel validates
// their headers and checksums, and is then checked against the model. A round in which no response was
// sampled counts as faulty.

import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { parseIPv4 } from '@skep/wire/net/ip.ts'
import { CONNECT } from '@skep/wire/tracker/udp-tracker.ts'
import { type PeerPopulation, swarmSizeOf } from '../../generator/model.ts'
import { type Random, seededRandom } from '../../generator/random.ts'
import { writeAnnounce, writeConnect } from '../../generator/requests.ts'
import { countFaults, ExpectedSwarms, newTally, Verifier } from '../../generator/verify.ts'
import { cpuByThread } from '../../stats/process-cost.ts'
import { FrameGenerator, type SendPacing } from './packet-generator.ts'
import { FRAME_BYTES } from './programs.ts'
import { PORT, type VethPair } from './veth.ts'

export const NUMWANT = 30
/** Spoofed datagrams per legitimate one during a flood. */
export const FLOOD_FACTOR = 10
const SOURCE_LAYOUT = { addressCount: 1, socketCount: 1 }
/** Byte offsets of the IP header, the UDP header and the payload in a frame. */
const [IP_OFFSET, UDP_OFFSET, PAYLOAD_OFFSET] = [14, 34, 42]
/** Age at which the connection ID is renewed. BEP 15 lets a client use one for a minute. */
const CONNECTION_ID_RENEW_MS = 45_000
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
  readonly verifiedResponseCount: number
  readonly faults: number
}

export class KernelLoad {
  private readonly veth: VethPair
  private readonly model: PeerPopulation
  private readonly socket: Socket
  private readonly frameGenerator: FrameGenerator
  private readonly verifier: Verifier
  private readonly random = seededRandom(1)
  private readonly frameCount: number
  /** The peer for each position in the frame table. It repeats if the table is larger than the population. */
  private readonly peerByFrame: Uint32Array
  private lastFrameFill = { atMs: Number.NEGATIVE_INFINITY, framesPerLegitimateFrame: 0 }
  private verifiedCount = 0
  private connectCount = 0

  /** Opens a load. The tracker must already know the model's peers, all at the client end's address. */
  static async open(veth: VethPair, model: PeerPopulation): Promise<KernelLoad> {
    const socket = createSocket({ type: 'udp4', recvBufferSize: 4 << 20 })
    socket.connect(PORT, veth.server.address)
    await once(socket, 'connect')
    return new KernelLoad(veth, model, socket)
  }

  private constructor(veth: VethPair, model: PeerPopulation, socket: Socket) {
    this.veth = veth
    this.model = model
    this.socket = socket
    this.frameCount =
      Math.ceil(Math.max(model.shape.peers, MIN_FRAMES) / (FLOOD_FACTOR + 1)) * (FLOOD_FACTOR + 1)
    this.peerByFrame = shuffledIndexes(model.shape.peers, this.random)
    this.frameGenerator = new FrameGenerator(veth, socket.address().port, this.frameCount)
    this.verifier = new Verifier(new ExpectedSwarms(model, true), SOURCE_LAYOUT, 4, [
      parseIPv4(veth.client.address)!,
    ])
    socket.on('message', (response) => {
      if (response.length < 16 || response.readInt32BE(0) !== CONNECT) this.verifyResponse(response)
      else if (response.readInt32BE(4) === this.connectCount) socket.emit('id', response.subarray(8))
    })
  }

  /** Sends as fast as responses arrive. `pids` are the processes whose CPU time counts as the server's. */
  measureSaturated(maxUnansweredFrames: number, ms: number, pids: readonly number[]): Promise<KernelRound> {
    return this.runRound({ maxUnansweredFrames, framesPerSecond: Number.POSITIVE_INFINITY }, 1, ms, pids)
  }

  /** Sends a flood at a fixed rate, regardless of responses. */
  measureUnderFlood(honestPerSecond: number, ms: number, pids: readonly number[]): Promise<KernelRound> {
    const every = FLOOD_FACTOR + 1
    return this.runRound(
      { maxUnansweredFrames: Number.MAX_SAFE_INTEGER, framesPerSecond: honestPerSecond * every },
      every,
      ms,
      pids,
    )
  }

  /** Runs one round in which one of every `every` frames is legitimate. */
  private async runRound(
    pace: SendPacing,
    framesPerLegitimateFrame: number,
    ms: number,
    pids: readonly number[],
  ): Promise<KernelRound> {
    if (
      framesPerLegitimateFrame !== this.lastFrameFill.framesPerLegitimateFrame ||
      performance.now() - this.lastFrameFill.atMs > CONNECTION_ID_RENEW_MS
    ) {
      const id = await this.connect()
      this.frameGenerator.fillFrameTable((frames) => this.writeFrames(frames, id, framesPerLegitimateFrame))
      this.lastFrameFill = { atMs: performance.now(), framesPerLegitimateFrame }
    }
    const tally = Object.assign(this.verifier.tally, newTally())
    this.verifiedCount = 0
    const before = cpuByThread(pids)
    this.frameGenerator.send(pace, Math.floor(this.random.nextFraction() * this.frameCount), ms)
    const after = cpuByThread(pids)
    const { sent, answers: responses, others } = this.frameGenerator.readCounters()
    // This connect is a barrier. Its response arrives after the samples and after the tracker's backlog.
    await this.connect()
    // In a flood, ignore responses that come from a backlog afterwards. A longer flood would have lost them.
    const received = framesPerLegitimateFrame === 1 ? this.frameGenerator.readCounters().answers : responses
    const spent = [...after].map(([name, us]) => [name, (us - (before.get(name) ?? 0)) / responses] as const)
    const [legitimateSent, seconds] = [sent / framesPerLegitimateFrame, ms / 1000]
    const unseen = responses > 0 && this.verifiedCount === 0 ? 1 : 0
    return {
      requestsPerSecond: legitimateSent / seconds,
      responsesPerSecond: responses / seconds,
      loss: Math.max(0, 1 - received / legitimateSent),
      cpuUs: spent.reduce((sum, [, us]) => sum + us, 0),
      threads: Object.fromEntries(spent.filter(([, us]) => us >= 0.01)),
      verifiedResponseCount: this.verifiedCount,
      faults: countFaults(tally) + tally.fewerThanAvailable + others + unseen,
    }
  }

  /** Returns a new 8-byte connection ID. */
  private async connect(): Promise<Buffer> {
    const request = new Uint8Array(16)
    writeConnect(request, 0, ++this.connectCount)
    this.socket.send(request)
    const retry = setInterval(() => this.socket.send(request), CONNECT_RETRY_MS)
    const signal = AbortSignal.timeout(CONNECT_RETRY_MS * MAX_CONNECTS)
    const [id] = await once(this.socket, 'id', { signal }).finally(() => clearInterval(retry))
    return id as Buffer
  }

  private writeFrames(frames: Uint8Array, id: Buffer, every: number): void {
    const { model, random } = this
    const view = new DataView(frames.buffer, frames.byteOffset)
    const head = buildFrameHeaders(this.veth, this.socket.address().port)
    for (let i = 0, at = 0; i < this.frameCount; i++, at += FRAME_BYTES) {
      const peer = this.peerByFrame[i % this.peerByFrame.length]!
      const torrentIndex = model.torrentByPeer[peer]!
      const peerIndexInTorrent = peer - model.firstPeerIndexByTorrent[torrentIndex]!
      const [connectionIdHigh, connectionIdLow] = [id.readInt32BE(0), id.readInt32BE(4)]
      frames.set(head, at)
      // Spoof the source address. The connection ID is invalid there, and the tracker must compute it to find
      // out.
      if (i % every !== 0) view.setUint16(at + IP_OFFSET + 14, 0x4000 + (random.next() & 0x7fff))
      writeAnnounce(frames, at + PAYLOAD_OFFSET, model, SOURCE_LAYOUT, {
        transactionId: i,
        torrentIndex,
        peerIndexInTorrent,
        event: 0,
        numWant: NUMWANT,
        connectionIdHigh,
        connectionIdLow,
      })
      view.setUint16(at + IP_OFFSET + 10, internetChecksum(view, at + IP_OFFSET, at + UDP_OFFSET, 0))
      const sum = internetChecksum(view, at + IP_OFFSET + 12, at + FRAME_BYTES, 17 + FRAME_BYTES - UDP_OFFSET)
      view.setUint16(at + UDP_OFFSET + 6, sum === 0 ? 0xffff : sum)
    }
  }

  private verifyResponse(response: Buffer): void {
    const { model, verifier } = this
    this.verifiedCount++
    const position = response.length < 8 ? this.frameCount : response.readUInt32BE(4)
    const peer = position < this.frameCount ? this.peerByFrame[position % this.peerByFrame.length]! : -1
    const torrent = model.torrentByPeer[peer]
    if (torrent === undefined) verifier.tally.unknownTransaction++
    else {
      const [rank, size] = [peer - model.firstPeerIndexByTorrent[torrent]!, swarmSizeOf(model, torrent)]
      verifier.verifyAnnounce(
        response,
        0,
        response.length,
        torrent,
        rank,
        NUMWANT,
        size,
        model.seeders[torrent]!,
      )
    }
  }
}

function shuffledIndexes(count: number, random: Random): Uint32Array {
  const order = new Uint32Array(count)
  for (let i = 0; i < count; i++) {
    const j = Math.floor(random.nextFraction() * (i + 1))
    order[i] = order[j]!
    order[j] = i
  }
  return order
}

/** Returns the Ethernet, IPv4 and UDP headers, without checksums. */
function buildFrameHeaders({ client, server }: VethPair, port: number): Uint8Array {
  return Uint8Array.from([
    ...Buffer.from(`${server.mac}${client.mac}`.replaceAll(':', ''), 'hex'),
    ...[8, 0, 0x45, 0, 0, FRAME_BYTES - IP_OFFSET, 0, 0, 0x40, 0, 64, 17, 0, 0],
    ...[...parseIPv4(client.address)!, ...parseIPv4(server.address)!],
    ...[port >>> 8, port & 0xff, PORT >>> 8, PORT & 0xff, 0, FRAME_BYTES - UDP_OFFSET, 0, 0],
  ])
}

/** Computes the Internet checksum (RFC 1071). */
function internetChecksum(view: DataView, from: number, to: number, more: number): number {
  let sum = more
  for (let at = from; at < to; at += 2) sum += view.getUint16(at)
  while (sum > 0xffff) sum = (sum & 0xffff) + (sum >>> 16)
  return sum ^ 0xffff
}
