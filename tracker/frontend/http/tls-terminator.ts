// Takes the HTTP port's TLS connections from their ClientHello to their plaintext. Handshakes wait in a fair
// queue, from which an overload is refused. Each is then performed on this thread, or its connection is lent
// to a worker, which relays the plaintext through a socket pair.

import type { Socket } from 'node:net'
import { Descriptor, type DescriptorPoller } from '@skep/native/tcp.ts'
import type { Certificate } from '@skep/runtime/tls/certificates.ts'
import { TlsAcceptor } from '@skep/runtime/tls/server-tls.ts'
import type { ClientAddress } from '@skep/wire/net/client-address.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { ConnectionOwner, TrackedConnection } from './connection-owner.ts'
import { HANDSHAKE_TIMEOUT_MS, REQUEST_ARRIVAL_TIMEOUT_MS, SOCKET_OPTIONS } from './request/socket-limits.ts'
import type { AddressQuota, ConnectionSource } from './scheduling.ts'
import { OverloadDetector, REFUSAL_WAIT_MS } from './tls/overload.ts'
import { MAX_HANDSHAKES_PER_ITERATION, TlsHandshakeQueue } from './tls/queue.ts'
import { type TlsWorkerOptions, TlsWorkers } from './tls/workers.ts'

/** A handshake that has waited this long asks for another worker, in milliseconds. */
const MIN_WAIT_FOR_WORKER_MS = 20
/** A lent connection also takes both ends of a socket pair. */
const EXTRA_FILES_PER_LENT_CONNECTION = 2

export type TlsOwner = Pick<
  ConnectionOwner,
  'httpCounters' | 'addConnection' | 'onClosed' | 'scheduleIterationEnd' | 'tryAddBufferedBytes'
> & {
  /** Null if Node.js accepts the connections. They cannot be lent then. */
  readonly poller: DescriptorPoller | null
  /** The number of open files that lent connections may take in addition to their own. */
  readonly maxExtraFiles: number
  onSecured(plaintext: Socket, source: ConnectionSource): void
  /** Called instead of `onSecured` with the first plaintext of a lent connection. */
  onLentInput(plaintext: Descriptor, input: string, source: ConnectionSource): void
}

export class TlsTerminator {
  readonly workers: TlsWorkers
  private readonly owner: TlsOwner
  private readonly certificate: { readonly value: Certificate }
  private readonly acceptor: TlsAcceptor
  private readonly queue = new TlsHandshakeQueue<AddressQuota, Handshake>(
    (startedCount) => this.nextWorker()?.hasRoom ?? startedCount < MAX_HANDSHAKES_PER_ITERATION,
  )
  private readonly overloadDetector = new OverloadDetector()
  private startedSinceCheck = 0
  /** If true, this thread performs the handshakes until the next check. */
  private hasLendingFailed = false

  constructor(certificate: { readonly value: Certificate }, workers: TlsWorkerOptions, owner: TlsOwner) {
    this.owner = owner
    this.certificate = certificate
    this.acceptor = new TlsAcceptor(certificate)
    this.workers = new TlsWorkers(workers, {
      onRoom: () => owner.scheduleIterationEnd(),
      onHandshakeFailed: () => owner.httpCounters.tlsFailed++,
    })
  }

  /** The number of open files that lent connections take in addition to their own. */
  get extraFileCount(): number {
    return this.workers.lentCount * EXTRA_FILES_PER_LENT_CONNECTION
  }

  /** Takes over a connection. `hello` holds the bytes already read, one per character. */
  accept(stream: Socket | Descriptor, hello: string, source: ConnectionSource): void {
    const handshake = new Handshake(stream, source, this.owner, () => this.start(handshake))
    if (handshake.tryBuffer(hello)) this.queue.schedule(source.quota, handshake)
    this.owner.scheduleIterationEnd()
  }

  /** Starts the handshakes that fit into a new event loop iteration. */
  startQueuedHandshakes(): void {
    if (!this.queue.startQueuedHandshakes()) return
    if (this.nextWorker() === undefined) this.owner.scheduleIterationEnd()
    else this.workers.awaitRoom()
  }

  /** Refuses the excess of an overload, and ends idle workers. Call it once per second. */
  check(nowMs: number): void {
    const excess = this.overloadDetector.countExcess(this.queue.count(), this.startedSinceCheck)
    this.startedSinceCheck = 0
    if (excess > 0) for (const handshake of this.queue.takeFromBusiest(excess)) handshake.refuse()
    this.owner.httpCounters.tlsRefused += excess
    this.hasLendingFailed = false
    if (this.owner.poller !== null) this.workers.check(nowMs)
  }

  private get canLend(): boolean {
    const { poller, maxExtraFiles } = this.owner
    return poller !== null && !this.hasLendingFailed && this.extraFileCount < maxExtraFiles
  }

  /** Returns the worker for the next handshake, or undefined if it is up to this thread. */
  private nextWorker() {
    return this.canLend ? this.workers.leastBusy() : undefined
  }

  private start(handshake: Handshake): void {
    const { stream } = handshake
    if (stream === null || (stream instanceof Descriptor && stream.hasEnded)) {
      handshake.close()
      return
    }
    const nowMs = monotonicMs()
    if (this.overloadDetector.isTooLate(nowMs - handshake.arrivedAtMs)) {
      this.owner.httpCounters.tlsRefused++
      handshake.close()
      return
    }
    if (nowMs - handshake.queuedAtMs >= MIN_WAIT_FOR_WORKER_MS && this.canLend) this.workers.grow(nowMs)
    this.startedSinceCheck++
    this.owner.httpCounters.tls++
    // A client sends no request before it has the server's part of the handshake.
    const { client, quota, isTrustedProxy } = handshake
    const source = { client, quota, isTrustedProxy, usesTls: true, inputSinceMs: nowMs }
    if (!this.tryLend(handshake, source)) this.performHandshake(handshake, source)
  }

  /** The connection keeps the current certificate even if that is replaced later. */
  private performHandshake(handshake: Handshake, source: ConnectionSource): void {
    const stream = handshake.stream!
    const socket = stream instanceof Descriptor ? stream.toSocket('', SOCKET_OPTIONS) : stream
    const hello = handshake.continueOn(socket, HANDSHAKE_TIMEOUT_MS)
    this.acceptor.accept(socket, Buffer.from(hello, 'latin1'), (secured) => {
      handshake.release()
      if (secured === null) this.owner.httpCounters.tlsFailed++
      else this.owner.onSecured(secured, source)
    })
  }

  private tryLend(handshake: Handshake, source: ConnectionSource): boolean {
    const worker = this.nextWorker()
    if (!worker?.hasRoom) return false
    const { poller, httpCounters } = this.owner
    const relay = poller!.tryOpenRelay(handshake.stream!)
    this.hasLendingFailed = relay === null
    if (relay === null) return false
    const { plaintext, unread, ...descriptors } = relay
    // The worker enforces the timeout of the handshake itself.
    const hello = handshake.continueOn(plaintext, HANDSHAKE_TIMEOUT_MS + REQUEST_ARRIVAL_TIMEOUT_MS) + unread
    worker.lend({ hello, ...descriptors }, this.certificate.value)
    httpCounters.tlsLent++
    const onReadable = (): void => {
      const input = plaintext.receive()
      if (input === '') {
        handshake.close()
        return
      }
      handshake.release()
      plaintext.unwatch()
      this.owner.onLentInput(plaintext, input, source)
    }
    if (!plaintext.tryWatch(onReadable)) handshake.close()
    return true
  }
}

/** A connection that has sent a ClientHello and has no plaintext yet. It counts against all limits. */
class Handshake implements TrackedConnection {
  /** A refused connection is idle, so it keeps no other client out. */
  idleSinceMs: number | null = null
  readonly queuedAtMs = monotonicMs()
  /** The time at which the client connected. After a stall, it is the earliest possible one. */
  readonly arrivedAtMs: number
  readonly client: ClientAddress
  readonly quota: AddressQuota
  readonly isTrustedProxy: boolean
  readonly start: () => void
  /** The client's connection, or the socket pair to its worker. Null once it is closed or released. */
  stream: Socket | Descriptor | null
  private readonly owner: TlsOwner
  private hello = ''
  private deadlineMs = Number.POSITIVE_INFINITY

  constructor(stream: Socket | Descriptor, source: ConnectionSource, owner: TlsOwner, start: () => void) {
    this.stream = stream
    this.arrivedAtMs = source.inputSinceMs
    this.client = source.client
    this.quota = source.quota
    this.isTrustedProxy = source.isTrustedProxy
    this.owner = owner
    this.start = start
    owner.addConnection(this)
    if (!(stream instanceof Descriptor)) stream.on('error', this.onSocketEnded).on('end', this.onSocketEnded)
  }

  private readonly onSocketEnded = (): void => this.close()

  /** Keeps the bytes already read. Above the buffer limit, closes the connection and returns false. */
  tryBuffer(hello: string): boolean {
    this.hello = hello
    if (this.owner.tryAddBufferedBytes(hello.length, hello.length)) return true
    this.owner.httpCounters.bufferLimitExceeded++
    this.close()
    return false
  }

  /** Records that the handshake has started, and returns the bytes already read. */
  continueOn(stream: Socket | Descriptor, timeoutMs: number): string {
    this.stream = stream
    this.deadlineMs = monotonicMs() + timeoutMs
    return this.takeHello()
  }

  refuse(): void {
    this.takeHello()
    this.idleSinceMs = this.arrivedAtMs
    this.deadlineMs = this.arrivedAtMs + REFUSAL_WAIT_MS
  }

  /** Stops tracking the connection, and leaves it open. */
  release(): void {
    this.stream = null
    this.takeHello()
    this.owner.onClosed(this)
  }

  closeIfTimedOut(nowMs: number): void {
    if (nowMs > this.deadlineMs) this.close()
  }

  shutdown(): void {
    this.close()
  }

  close(): void {
    const { stream } = this
    this.release()
    if (stream instanceof Descriptor) stream.close()
    else stream?.destroy()
  }

  private takeHello(): string {
    const { hello } = this
    this.hello = ''
    this.owner.tryAddBufferedBytes(-hello.length)
    return hello
  }
}
