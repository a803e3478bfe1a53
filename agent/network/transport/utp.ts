// The uTP transport (BEP 29). It runs the state machines of agent/network/utp on the UDP port that the DHT
// also uses, and routes each packet by address, port and connection ID.

import { randomInt } from 'node:crypto'
import { ipNetworkKeyOf } from '@skep/runtime/limits/handshake-limits.ts'
import {
  decodeUtpPacket,
  isUtpDatagram,
  UTP_HEADER_BYTES,
  UTP_TYPE,
  type UtpPacket,
  writeUtpHeader,
} from '@skep/wire/bittorrent/utp.ts'
import { UtpConnection } from '../utp/connection.ts'
import { MAX_PACKET_BYTES } from '../utp/sender.ts'
import type { PeerTransport, TransportListener } from './transport.ts'

/** The timer interval while any packet is unacknowledged, and otherwise. */
const BUSY_TICK_INTERVAL_MS = 25
const IDLE_TICK_INTERVAL_MS = 1000
/**
 * The minimum time between responses to received packets. On a fast line, it saves most ACKs and wake-ups.
 */
const MIN_FLUSH_INTERVAL_MS = 2
/** Maximum number of incoming connections whose address is not yet proven. The oldest is dropped first. */
const MAX_HALF_OPEN = 512
const MAX_HALF_OPEN_PER_CLIENT = 16
const HALF_OPEN_TIMEOUT_MS = 10_000
/** Maximum number of closed connections that wait for the ACK of their ST_FIN. */
const MAX_CLOSING = 512
/** The memory for packets that arrive out of order or while the reader is paused, across all connections. */
const RECEIVE_BUDGET_BYTES = 64 * 1024 * 1024

export type UtpEndpointOptions = {
  /** Sends a datagram. `bytes` is valid only during the call. */
  send(bytes: Uint8Array, port: number, address: string): void
  /** True to respond to this ST_SYN with a reset. */
  shouldRefuse(address: string, syn: UtpPacket): boolean
  /** Receives an incoming connection once the peer has proven its address. */
  accept(transport: PeerTransport): void
}

function keyOf(address: string, port: number, receiveId: number): string {
  return `${address} ${port} ${receiveId & 0xffff}`
}

/**
 * Buffers for packets of the full size. Allocating each one would cause constant major garbage collections.
 */
const freePackets: Uint8Array[] = []
const MAX_FREE_PACKETS = 1024

function allocatePacket(length: number): Uint8Array {
  return length === MAX_PACKET_BYTES
    ? (freePackets.pop() ?? new Uint8Array(length))
    : Buffer.allocUnsafe(length)
}

function releasePacket(bytes: Uint8Array): void {
  if (bytes.length === MAX_PACKET_BYTES && freePackets.length < MAX_FREE_PACKETS) freePackets.push(bytes)
}

function maxBy<T>(items: readonly T[], sizeOf: (item: T) => number): T {
  const sizes = items.map(sizeOf)
  return items[sizes.indexOf(Math.max(...sizes))]!
}

function asBuffer(bytes: Uint8Array): Buffer {
  return bytes instanceof Buffer ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
}

/** All uTP connections on one UDP port. */
export class UtpEndpoint {
  /** Numbers of dropped packets by reason, for metrics. */
  readonly droppedCounts = { malformed: 0, unknown_connection: 0, half_open_limit: 0 }
  readonly options: UtpEndpointOptions
  readonly receiveBudget = { freeBytes: RECEIVE_BUDGET_BYTES }
  private readonly transportsByKey = new Map<string, UtpTransport>()
  private readonly halfOpenTransports = new Set<UtpTransport>()
  private readonly closingTransports = new Set<UtpTransport>()
  private readonly transportsToFlush = new Set<UtpTransport>()
  /** Packets arrive in bursts, so this saves building a key for most of them. */
  private lastFoundTransport: UtpTransport | undefined
  private lastFlushAtMs = Number.NEGATIVE_INFINITY
  private tickTimer: NodeJS.Timeout | undefined
  private tickIntervalMs = Number.POSITIVE_INFINITY

  constructor(options: UtpEndpointOptions) {
    this.options = options
  }

  /** The number of established connections. */
  get connectionCount(): number {
    return [...this.transportsByKey.values()].filter(({ connection }) => connection.state === 'connected')
      .length
  }

  /** Sends one ST_SYN. Calls `opened` on success, or the listener's `onClose` on failure or timeout. */
  dial(
    address: string,
    port: number,
    timeoutMs: number,
    listener: TransportListener,
    opened: () => void,
  ): PeerTransport {
    let receiveId = randomInt(0x10000)
    while (this.transportsByKey.has(keyOf(address, port, receiveId))) receiveId = randomInt(0x10000)
    const transport = new UtpTransport(this, address, port, receiveId, opened)
    transport.listener = listener
    this.open(transport, timeoutMs)
    return transport
  }

  /** Handles a datagram. Returns false if it belongs to another protocol. */
  receiveDatagram(bytes: Buffer, address: string, port: number): boolean {
    if (!isUtpDatagram(bytes)) return false
    const packet = decodeUtpPacket(bytes)
    const transport = packet === null ? undefined : this.findTransport(packet, address, port)
    if (packet === null || port === 0) this.droppedCounts.malformed++
    else if (transport !== undefined) {
      transport.connection.receive(packet, performance.now())
      this.flushAfterReads(transport)
      if (this.receiveBudget.freeBytes <= 0) this.evictLargestBuffer()
    } else if (packet.type === UTP_TYPE.syn) this.onSyn(packet, address, port)
    else {
      this.droppedCounts.unknown_connection++
      if (packet.type === UTP_TYPE.data) this.sendReset(packet, address, port)
    }
    return true
  }

  /** Closes all connections. Their ST_FIN packets are not retransmitted. */
  stop(): void {
    for (const { connection } of this.transportsByKey.values()) {
      connection.close(performance.now())
      connection.abort('closed locally')
    }
    this.tick()
  }

  /** Flushes a connection once all waiting datagrams have been read, so that one ACK covers them. */
  flushAfterReads(transport: UtpTransport): void {
    if (this.transportsToFlush.size === 0) {
      if (performance.now() - this.lastFlushAtMs >= MIN_FLUSH_INTERVAL_MS) setImmediate(this.flushAll)
      else setTimeout(this.flushAll, MIN_FLUSH_INTERVAL_MS)
    }
    this.transportsToFlush.add(transport)
  }

  flush(transport: UtpTransport): void {
    transport.connection.flush(performance.now())
    this.trackState(transport)
  }

  private readonly flushAll = (): void => {
    this.lastFlushAtMs = performance.now()
    for (const transport of this.transportsToFlush) this.flush(transport)
    this.transportsToFlush.clear()
  }

  private findTransport(
    { type, connectionId }: UtpPacket,
    address: string,
    port: number,
  ): UtpTransport | undefined {
    const last = this.lastFoundTransport
    const isLast = last?.receiveId === connectionId && last.port === port && last.address === address
    if (isLast && type !== UTP_TYPE.syn && !last.connection.isClosed) return last
    const find = (offset: number) => this.transportsByKey.get(keyOf(address, port, connectionId + offset))
    if (type !== UTP_TYPE.reset) {
      this.lastFoundTransport = find(type === UTP_TYPE.syn ? 1 : 0)
      return this.lastFoundTransport
    }
    // Transmission resets a connection with the ID of our packets instead of its own.
    return find(0) ?? [find(1), find(-1)].find((found) => found?.connection.sendId === connectionId)
  }

  /**
   * Closes the connection with the largest buffer of the client that uses most of the receive budget. Every
   * client can therefore get an equal share. Dropping only the packets is impossible, because they are
   * acknowledged.
   */
  private evictLargestBuffer(): void {
    const bytesOf = ({ connection }: UtpTransport): number => connection.budgetedBytes
    const clients = Map.groupBy(this.transportsByKey.values(), ({ client }) => client).values()
    const largestClient = maxBy([...clients], (all) => all.reduce((sum, one) => sum + bytesOf(one), 0))
    const transport = maxBy(largestClient, bytesOf)
    transport.connection.close(performance.now(), 'its buffered packets use too much memory')
    // A connection that waits for the ACK of its ST_FIN would keep buffering packets.
    transport.connection.abort('closed')
    this.flushAfterReads(transport)
  }

  private onSyn(syn: UtpPacket, address: string, port: number): void {
    const client = ipNetworkKeyOf(address)
    let sameClientCount = 0
    for (const other of this.halfOpenTransports) sameClientCount += Number(other.client === client)
    if (sameClientCount >= MAX_HALF_OPEN_PER_CLIENT) this.droppedCounts.half_open_limit++
    else if (this.options.shouldRefuse(address, syn)) this.sendReset(syn, address, port)
    else {
      const transport: UtpTransport = new UtpTransport(this, address, port, syn, () => {
        this.halfOpenTransports.delete(transport)
        this.options.accept(transport)
      })
      if (this.addAndEvictOldest(this.halfOpenTransports, transport, MAX_HALF_OPEN))
        this.droppedCounts.half_open_limit++
      this.open(transport, HALF_OPEN_TIMEOUT_MS)
    }
  }

  private sendReset({ connectionId, seqNr: ackNr }: UtpPacket, address: string, port: number): void {
    const unused = { timestampMicros: 0, delayMicros: 0, windowBytes: 0, seqNr: 0, selectiveAck: null }
    const header = { type: UTP_TYPE.reset, connectionId, ackNr, ...unused }
    this.options.send(writeUtpHeader(Buffer.allocUnsafe(UTP_HEADER_BYTES), header), port, address)
  }

  private open(transport: UtpTransport, timeoutMs: number): void {
    this.transportsByKey.set(transport.key, transport)
    transport.connection.open(performance.now(), timeoutMs)
    this.trackState(transport)
  }

  /** Returns true if the set was full, so that its oldest connection was aborted. */
  private addAndEvictOldest(set: Set<UtpTransport>, transport: UtpTransport, maxSize: number): boolean {
    if (set.add(transport).size <= maxSize) return false
    const [oldest] = set
    oldest!.connection.abort('too many connections')
    this.trackState(oldest!)
    return true
  }

  /** Forgets a closed connection, or makes sure that the timer runs often enough for an open one. */
  private trackState(transport: UtpTransport): void {
    const { connection, key } = transport
    if (connection.isClosed) {
      if (this.transportsByKey.get(key) === transport) this.transportsByKey.delete(key)
      this.halfOpenTransports.delete(transport)
      this.closingTransports.delete(transport)
      return
    }
    if (connection.state === 'fin-sent')
      this.addAndEvictOldest(this.closingTransports, transport, MAX_CLOSING)
    const intervalMs = connection.hasUnackedPackets ? BUSY_TICK_INTERVAL_MS : IDLE_TICK_INTERVAL_MS
    if (intervalMs >= this.tickIntervalMs) return
    clearTimeout(this.tickTimer)
    this.tickIntervalMs = intervalMs
    // Read waiting datagrams first. After a stall of the event loop, they prevent spurious timeouts.
    this.tickTimer = setTimeout(() => setImmediate(() => this.tick()), intervalMs)
  }

  private tick(): void {
    clearTimeout(this.tickTimer)
    this.tickIntervalMs = Number.POSITIVE_INFINITY
    for (const transport of this.transportsByKey.values()) {
      transport.connection.tick(performance.now())
      this.trackState(transport)
    }
  }
}

class UtpTransport implements PeerTransport {
  readonly address: string
  readonly port: number
  readonly isIncoming: boolean
  readonly isEncrypted = false
  readonly isUtp = true
  readonly receiveId: number
  readonly key: string
  /** The peer's IPv4 address or IPv6 /64, to which limits apply. */
  readonly client: string
  readonly connection: UtpConnection
  listener: TransportListener = { onData: () => {}, onClose: () => {} }
  private readonly endpoint: UtpEndpoint
  private isCorked = false

  constructor(
    endpoint: UtpEndpoint,
    address: string,
    port: number,
    synOrReceiveId: UtpPacket | number,
    onConnected: () => void,
  ) {
    this.endpoint = endpoint
    this.address = address
    this.port = port
    this.client = ipNetworkKeyOf(address)
    this.isIncoming = typeof synOrReceiveId !== 'number'
    this.receiveId =
      typeof synOrReceiveId === 'number' ? synOrReceiveId : (synOrReceiveId.connectionId + 1) & 0xffff
    this.key = keyOf(address, port, this.receiveId)
    this.connection = new UtpConnection({
      synOrReceiveId,
      firstSeqNr: randomInt(0x10000),
      budget: endpoint.receiveBudget,
      effects: {
        allocate: allocatePacket,
        release: releasePacket,
        sendDatagram: (bytes) => endpoint.options.send(bytes, port, address),
        onConnected,
        onData: (bytes, from) => this.listener.onData(asBuffer(bytes), from, bytes.length),
        onClose: (reason) => process.nextTick(() => this.listener.onClose(reason)),
      },
    })
  }

  get unsentBytes(): number {
    return this.connection.unsentBytes
  }

  cork(): void {
    this.isCorked = true
  }

  uncork(): void {
    this.isCorked = false
    this.endpoint.flush(this)
  }

  write(bytes: Uint8Array, onWritten?: () => void): void {
    this.connection.write(bytes, onWritten && (() => process.nextTick(onWritten)))
    if (!this.isCorked) this.endpoint.flush(this)
  }

  pause(): void {
    this.connection.pause()
  }

  resume(): void {
    this.connection.resume()
    this.endpoint.flushAfterReads(this)
  }

  close(): void {
    this.connection.close(performance.now())
    this.endpoint.flushAfterReads(this)
  }
}
