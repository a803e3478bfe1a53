// The state machine of one uTP connection (BEP 29). It has no socket, clock or random source. Where real
// clients differ from the text of the BEP, it follows the clients.

import {
  padUtpPacket,
  UTP_HEADER_BYTES,
  UTP_TYPE,
  type UtpPacket,
  writeUtpHeader,
} from '@skep/wire/bittorrent/utp.ts'
import { type ReceiveBudget, UtpReceiver } from './receiver.ts'
import { type OutgoingPacket, type SenderEffects, UtpSender } from './sender.ts'

/** The time that a closed connection waits for the ACK of its ST_FIN. */
const FIN_TIMEOUT_MS = 5000
/** An idle connection sends an ACK at this interval, because routers forget UDP flows after 30 s. */
const KEEP_ALIVE_INTERVAL_MS = 25_000

export type UtpEffects = Pick<SenderEffects, 'allocate' | 'release'> & {
  /** Sends a datagram. `bytes` is valid only during the call. */
  sendDatagram(bytes: Uint8Array): void
  /** Called when the peer has acknowledged our first sequence number, which proves its address. */
  onConnected(): void
  onData(bytes: Uint8Array, from: number): void
  /** Called once when the stream ends. The connection needs packets and ticks until its state is `closed`. */
  onClose(reason: string): void
}

export type UtpConnectionOptions = {
  /** The peer's ST_SYN for an incoming connection, or an unused connection ID for an outgoing one. */
  readonly synOrReceiveId: UtpPacket | number
  /** A random 16-bit number. */
  readonly firstSeqNr: number
  readonly budget: ReceiveBudget
  readonly effects: UtpEffects
}

export class UtpConnection {
  state: 'syn-sent' | 'syn-received' | 'connected' | 'fin-sent' | 'closed'
  /** The connection ID of our packets. The peer's packets have the adjacent ID. */
  readonly sendId: number
  private readonly effects: UtpEffects
  private readonly sender: UtpSender
  private readonly receiver: UtpReceiver
  /** The time at which a connection that is opening or closing gives up. */
  private deadlineMs = 0
  private lastSentAtMs = 0
  private delayMicros = 0
  private isAckDue = false
  private hasReceivedFin = false

  constructor({ synOrReceiveId: syn, firstSeqNr, budget, effects }: UtpConnectionOptions) {
    this.effects = effects
    this.sender = new UtpSender(firstSeqNr, {
      allocate: effects.allocate,
      release: effects.release,
      transmit: (packet, nowMs) => this.transmit(packet, nowMs),
    })
    this.receiver = new UtpReceiver(budget, (packet) => this.deliver(packet))
    this.state = typeof syn === 'number' ? 'syn-sent' : 'syn-received'
    this.sendId = typeof syn === 'number' ? (syn + 1) & 0xffff : syn.connectionId
    if (typeof syn !== 'number') this.receiver.startAfter(syn.seqNr)
  }

  get isClosed(): boolean {
    return this.state === 'closed'
  }

  get unsentBytes(): number {
    return this.sender.unsentBytes
  }

  /** The part of the receive budget that this connection uses. */
  get budgetedBytes(): number {
    return this.receiver.budgetedBytes
  }

  /** True if a packet may need to be retransmitted soon, so that `tick` should be called often. */
  get hasUnackedPackets(): boolean {
    return this.sender.hasUnackedPackets
  }

  /**
   * Sends the ST_SYN, or the response to the peer's. An ST_SYN is never repeated, because libtorrent and
   * Transmission respond to each copy with another sequence number. To retry, open a new connection.
   */
  open(nowMs: number, timeoutMs: number): void {
    this.deadlineMs = nowMs + timeoutMs
    if (this.state === 'syn-sent') this.sender.sendControlPacket(UTP_TYPE.syn, nowMs)
    else this.sendAck(nowMs)
  }

  /** Queues bytes for the next `flush`. `onCopied` is called once they are no longer needed. */
  write(bytes: Uint8Array, onCopied?: () => void): void {
    if (this.state === 'connected' && bytes.length > 0) this.sender.write(bytes, onCopied)
    else onCopied?.()
  }

  /** Processes a packet of this connection. Call `flush` after a batch of packets. */
  receive(packet: UtpPacket, nowMs: number): void {
    const { type } = packet
    if (this.isClosed) return
    if (type === UTP_TYPE.reset) this.abort('the peer reset the connection')
    else if (type === UTP_TYPE.syn) this.isAckDue ||= this.state === 'syn-received'
    else if (this.isPlausibleInHandshake(packet) && this.sender.receiveAcks(packet, nowMs)) {
      this.delayMicros = (toMicros(nowMs) - packet.timestampMicros) >>> 0
      // The response to an ST_SYN uses up no sequence number: the first ST_DATA has the same one.
      if (this.state === 'syn-sent') this.receiver.startAfter(packet.seqNr - 1)
      if (this.state === 'syn-sent' || this.state === 'syn-received') {
        this.state = 'connected'
        this.effects.onConnected()
      }
      // The callback may have closed the connection.
      if (type === UTP_TYPE.state || this.isClosed) return
      this.isAckDue = true
      this.receiver.receive(packet)
    }
  }

  /** Sends the data that the windows allow, and an ACK if one is due. */
  flush(nowMs: number): void {
    if (this.state === 'closed' || this.state === 'syn-sent') return
    if (this.hasReceivedFin) this.close(nowMs, 'the peer closed the connection')
    this.sender.flush(nowMs)
    if (this.isAckDue) this.sendAck(nowMs)
    if (this.state === 'fin-sent' && !this.sender.hasUnackedPackets) this.abort('closed')
  }

  /** Handles timeouts and keep-alives, then flushes. */
  tick(nowMs: number): void {
    const { state } = this
    if (state === 'closed') return
    if (state === 'connected') this.isAckDue ||= nowMs - this.lastSentAtMs >= KEEP_ALIVE_INTERVAL_MS
    else if (nowMs >= this.deadlineMs) this.abort('no response')
    if (state !== 'syn-sent' && !this.sender.checkTimeouts(nowMs)) this.abort('no response')
    this.flush(nowMs)
  }

  /** Stops the delivery of data and closes the receive window. */
  pause(): void {
    this.receiver.isPaused = true
  }

  /** Delivers the buffered data. The next `flush` tells the peer that the window is open. */
  resume(): void {
    this.receiver.isPaused = false
    this.isAckDue = true
    this.receiver.deliverBufferedPackets()
  }

  /** Discards unsent data and sends an ST_FIN. Packets that were already sent are still retransmitted. */
  close(nowMs: number, reason = 'closed locally'): void {
    if (this.state === 'connected') {
      this.endStream('fin-sent', reason)
      this.deadlineMs = nowMs + FIN_TIMEOUT_MS
      this.sender.sendControlPacket(UTP_TYPE.fin, nowMs)
    } else if (this.state !== 'fin-sent') this.abort(reason)
  }

  /** Closes the connection without telling the peer. */
  abort(reason: string): void {
    this.endStream('closed', reason)
  }

  private endStream(nextState: 'fin-sent' | 'closed', reason: string): void {
    const wasOpen = this.state !== 'fin-sent' && this.state !== 'closed'
    this.state = nextState
    this.sender.discardUnsentBytes()
    this.receiver.clear()
    if (wasOpen) this.effects.onClose(reason)
  }

  /** During the handshake, a packet must acknowledge exactly our first sequence number. */
  private isPlausibleInHandshake({ type, ackNr }: UtpPacket): boolean {
    if (this.state === 'connected' || this.state === 'fin-sent') return true
    const isExpectedType = this.state === 'syn-received' || type === UTP_TYPE.state
    return isExpectedType && ackNr === ((this.sender.nextSeqNr - 1) & 0xffff)
  }

  private deliver({ type, bytes, payloadAt }: UtpPacket): void {
    if (this.state !== 'connected' || this.hasReceivedFin) return
    this.hasReceivedFin = type === UTP_TYPE.fin
    // An ST_DATA may be empty: anacrolix/torrent starts each connection with one.
    if (payloadAt < bytes.length) this.effects.onData(bytes, payloadAt)
  }

  private transmit({ type, seqNr, bytes, probeBytes }: OutgoingPacket, nowMs: number): void {
    this.writeHeader(bytes, type, seqNr, null, nowMs)
    // A data packet carries `ack_nr`, but has no space for a selective ACK.
    this.isAckDue &&= this.receiver.hasBufferedPackets
    this.effects.sendDatagram(probeBytes > 0 ? padUtpPacket(bytes, probeBytes) : bytes)
  }

  private sendAck(nowMs: number): void {
    const mask = this.receiver.selectiveAck()
    const bytes = this.effects.allocate(UTP_HEADER_BYTES + (mask === null ? 0 : 2 + mask.length))
    // libtorrent ignores an ST_STATE whose number is beyond that of the ST_FIN.
    const seqNr = this.sender.nextSeqNr - Number(this.state === 'fin-sent')
    this.writeHeader(bytes, UTP_TYPE.state, seqNr & 0xffff, mask, nowMs)
    this.isAckDue = false
    this.effects.sendDatagram(bytes)
  }

  private writeHeader(
    out: Uint8Array,
    type: number,
    seqNr: number,
    selectiveAck: Uint8Array | null,
    nowMs: number,
  ): void {
    this.lastSentAtMs = nowMs
    writeUtpHeader(out, {
      type,
      connectionId: type === UTP_TYPE.syn ? (this.sendId - 1) & 0xffff : this.sendId,
      timestampMicros: toMicros(nowMs),
      delayMicros: this.delayMicros,
      windowBytes: this.receiver.windowBytes,
      seqNr,
      ackNr: this.receiver.ackNr,
      selectiveAck,
    })
  }
}

function toMicros(ms: number): number {
  return (ms * 1000) >>> 0
}
