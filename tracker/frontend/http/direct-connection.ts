// A connection whose first input is exactly one fast-path request. It gets its response without a Node.js
// socket. If the client sends more, or the response cannot be sent at once, an Http1Connection takes over.

import type { Descriptor } from '@skep/native/tcp.ts'
import type { ClientAddress } from '@skep/wire/net/client-address.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { ResponseRecipient } from './announce/pending-request.ts'
import { httpResponse } from './announce/responses.ts'
import type { ConnectionOwner, TrackedConnection } from './connection-owner.ts'
import { keepAliveTimeoutMs } from './http1-connection.ts'
import { SOCKET_OPTIONS } from './request/socket-limits.ts'
import { type AddressQuota, type ConnectionSource, workUnitsOf } from './scheduling.ts'

export class DirectConnection implements ResponseRecipient, ConnectionSource, TrackedConnection {
  /** True once the descriptor is closed or belongs to a socket. Its number may then be in use again. */
  disconnected = false
  readonly codec = null
  readonly usesTls: boolean
  readonly inputSinceMs: number
  readonly client: ClientAddress
  readonly isTrustedProxy: boolean
  readonly quota: AddressQuota
  private closeAfterResponse = false
  /** Monotonic time of the response in milliseconds, or null while it is pending. */
  idleSinceMs: number | null = null
  private readonly descriptor: Descriptor
  private readonly owner: ConnectionOwner

  constructor(descriptor: Descriptor, source: ConnectionSource, owner: ConnectionOwner) {
    this.descriptor = descriptor
    this.client = source.client
    this.isTrustedProxy = source.isTrustedProxy
    this.quota = source.quota
    this.usesTls = source.usesTls
    this.inputSinceMs = source.inputSinceMs
    this.owner = owner
  }

  /** Handles the request that the owner's parser has just parsed. */
  processParsedRequest(): void {
    const { owner } = this
    const { closeAfterResponse, nextRequestOffset } = owner.fastPathParser
    this.closeAfterResponse = closeAfterResponse
    const nowMs = monotonicMs()
    const arrivedAtMs = owner.stallDetector.arrivalTimeMs(nowMs, this.inputSinceMs)
    const response = owner.router.routeFastPath(this, nowMs, arrivedAtMs)
    owner.workBudget.chargeWorkUnits(this.quota, workUnitsOf(nextRequestOffset, response.length))
    const unsent = response === '' ? null : this.descriptor.send(response, closeAfterResponse)
    // Most connections end here. Only the others need to count against the connection limits.
    if (unsent === '' && closeAfterResponse) return void this.descriptor.close()
    owner.addConnection(this)
    if (unsent !== null) this.afterSend(unsent)
  }

  respond(status: number, body: string, allowsAnyOrigin: boolean): void {
    if (this.disconnected) return
    const response = httpResponse(status, body, this.closeAfterResponse, allowsAnyOrigin)
    // Closing a descriptor with unread input would reset the connection and discard the response.
    const input = this.descriptor.receive()
    if (input === '') this.afterSend(this.descriptor.send(response, this.closeAfterResponse))
    else this.continueOnSocket(input, response)
  }

  private afterSend(unsent: string): void {
    if (unsent === '' && this.closeAfterResponse) this.close()
    else if (unsent === '' && this.descriptor.tryWatch(() => this.onReadable()))
      this.idleSinceMs = monotonicMs()
    else this.continueOnSocket('', unsent)
  }

  /** Many clients do not send `Connection: close`, but still disconnect after one response. */
  private onReadable(): void {
    const input = this.descriptor.receive()
    if (input === '') this.close()
    else this.continueOnSocket(input, '')
  }

  private continueOnSocket(input: string, unsent: string): void {
    this.disconnected = true
    const socket = this.descriptor.toSocket(input, SOCKET_OPTIONS)
    this.owner.continueOnSocket(this, socket, unsent, this.closeAfterResponse)
  }

  closeIfTimedOut(nowMs: number, nearLimit: boolean): void {
    if (this.idleSinceMs === null || nowMs - this.idleSinceMs < keepAliveTimeoutMs(nearLimit)) return
    this.owner.httpCounters.connectionsTimedOut++
    this.close()
  }

  shutdown(): void {
    this.close()
  }

  close(): void {
    this.disconnected = true
    this.descriptor.close()
    this.owner.onClosed(this)
  }
}
