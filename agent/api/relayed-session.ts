// One web UI session that arrives through the relay. The handshake uses the agent's static key (Noise) or a
// pairing code (CPace). All later traffic is encrypted, so the relay can neither read nor inject commands.
// Only device tokens are accepted: the local user's token must never leave the machine.

import {
  encodeEndBody,
  encodeKey,
  FRAME_KIND,
  PAIRING_CHANNEL,
  RELAY_CLOSE,
  SESSION_PROLOGUE,
  TARGET_KIND,
} from '@skep/wire/agent/agent-relay.ts'
import { CLOSE, MAX_CONTROL_MESSAGE_BYTES } from '@skep/wire/agent/control-socket.ts'
import { type PairingReply, readPairingRequest } from '@skep/wire/agent/pairing.ts'
import { PUBLIC_SHARE_BYTES, SESSION_ID_BYTES, startExchange } from '@skep/wire/crypto/cpace.ts'
import { type Ciphers, deriveCiphers, noiseRespond, publicKeyOf } from '@skep/wire/crypto/noise.ts'
import { CLOSE_ABNORMAL, EncryptedChannel } from '@skep/wire/crypto/secure-channel.ts'
import { CommandError } from './auth/command-error.ts'
import type { Devices, Principal } from './auth/devices.ts'
import type { Socket } from './connection.ts'
import type { ConnectionHandlers } from './server.ts'

/** Timeout for the client's first encrypted message, in milliseconds. */
const FIRST_MESSAGE_TIMEOUT_MS = 10_000
/** A session's first message is parsed as a pairing request only if it is at most this long. */
const MAX_FIRST_MESSAGE_BYTES = 4096
/**
 * The session is closed if more than this many bytes are buffered. A full snapshot of many torrents fits
 * easily.
 */
const MAX_BUFFERED_BYTES = 64 * 1024 * 1024
/** The WebSocket close code for a normal closure (RFC 6455, section 7.4.1). */
const CLOSE_NORMAL = 1000

export type RelaySessionOptions = {
  /** The agent's static private key. */
  readonly secret: Uint8Array
  /** The agent's display name. */
  readonly name: string
  readonly devices: Devices
  readonly now: () => number
  /** Attaches the authenticated session to the control server, and returns its message and close handlers. */
  readonly attach: (principal: Principal, socket: Socket) => ConnectionHandlers
}

export class RelaySession {
  private readonly options: RelaySessionOptions
  private readonly send: (kind: number, body: Uint8Array) => void
  private channel: EncryptedChannel | null = null
  private handlers: ConnectionHandlers | null = null
  /** The pairing code used for the handshake, or null if the agent's key was used. */
  private pairingCode: string | null = null
  private gotFirstMessage = false
  /** True once the session has ended. */
  isEnded = false
  private readonly firstMessageTimer: NodeJS.Timeout

  /** `first` is a `TARGET_KIND` byte followed by the client's handshake message. */
  constructor(
    first: Uint8Array,
    options: RelaySessionOptions,
    send: (kind: number, body: Uint8Array) => void,
  ) {
    this.options = options
    this.send = send
    this.firstMessageTimer = setTimeout(
      () => this.end(CLOSE.unauthorized, 'handshake timed out'),
      FIRST_MESSAGE_TIMEOUT_MS,
    )
    if (first[0] === TARGET_KIND.key) this.handshakeWithKey(first.subarray(1))
    else this.handshakeWithCode(first.subarray(1))
  }

  private handshakeWithKey(message: Uint8Array): void {
    const handshake = noiseRespond(this.options.secret, SESSION_PROLOGUE, message)
    if (handshake === null) {
      this.end(CLOSE.malformed, 'invalid handshake')
      return
    }
    this.send(FRAME_KIND.data, handshake.message)
    this.openChannel(handshake.ciphers)
  }

  private handshakeWithCode(payload: Uint8Array): void {
    const offered = this.options.devices.currentCode(this.options.now())
    if ('refused' in offered) {
      this.end(RELAY_CLOSE.code, offered.refused)
      return
    }
    this.pairingCode = offered.code
    const [session, peerShare] = [payload.slice(0, SESSION_ID_BYTES), payload.slice(SESSION_ID_BYTES)]
    const channel = new TextEncoder().encode(PAIRING_CHANNEL)
    const shared = startExchange({ password: offered.code, channel, session, isInitiator: false })
    const secret = peerShare.length === PUBLIC_SHARE_BYTES ? shared.finish(peerShare) : null
    if (secret === null) {
      this.end(CLOSE.malformed, 'invalid handshake')
      return
    }
    this.send(FRAME_KIND.data, shared.share)
    this.openChannel(deriveCiphers(secret, channel, false))
  }

  private openChannel(ciphers: Ciphers): void {
    const sealed = new EncryptedChannel({
      ciphers,
      maxMessageBytes: MAX_CONTROL_MESSAGE_BYTES,
      send: (record) => this.send(FRAME_KIND.data, record),
      onMessage: (text) => this.onMessage(text),
      onClose: (code, reason) => {
        // A wrong code yields a different key, so the first record fails to decrypt.
        const isWrongCode =
          code === CLOSE_ABNORMAL && this.pairingCode !== null && !this.gotFirstMessage && !this.isEnded
        if (isWrongCode)
          this.end(RELAY_CLOSE.code, this.options.devices.recordFailedAttempt(this.options.now()))
        else this.end(code === CLOSE_ABNORMAL ? CLOSE.malformed : code, reason)
      },
    })
    this.channel = sealed
  }

  /** Handles a frame received on this session's channel. */
  handleFrame(kind: number, body: Uint8Array): void {
    if (kind === FRAME_KIND.data) this.channel?.receive(body)
    else if (kind === FRAME_KIND.end) this.closeSilently()
  }

  private onMessage(text: string): void {
    if (this.handlers !== null) {
      this.handlers.receive(text)
      return
    }
    if (this.gotFirstMessage) return
    this.gotFirstMessage = true
    clearTimeout(this.firstMessageTimer)
    const request = text.length > MAX_FIRST_MESSAGE_BYTES ? null : readPairingRequest(text)
    if (request !== null) void this.pair({ ...request, code: this.pairingCode ?? request.code })
    else if (this.pairingCode === null) this.attachWithToken(text)
    else this.channel!.close(CLOSE.malformed, 'a pairing request must be JSON with code and name')
  }

  private async pair(request: Parameters<Devices['pair']>[0]): Promise<void> {
    const { devices, now, name, secret } = this.options
    try {
      const reply: PairingReply = await devices.pair(request, now())
      this.channel!.send(JSON.stringify({ ...reply, agent: name, key: encodeKey(publicKeyOf(secret)) }))
      this.channel!.close(CLOSE_NORMAL, '')
    } catch (error) {
      if (!(error instanceof CommandError)) throw error
      this.channel!.close(CLOSE.busy, error.message)
    }
  }

  private attachWithToken(token: string): void {
    const principal = this.options.devices.findPrincipal(token)
    const sealed = this.channel!
    if (principal === null) {
      sealed.close(CLOSE.unauthorized, 'this device is not paired')
      return
    }
    this.handlers = this.options.attach(principal, {
      send: (text) => {
        if (sealed.bufferedAmount > MAX_BUFFERED_BYTES) this.end(CLOSE.busy, 'send buffer limit exceeded')
        else sealed.send(text)
      },
      get bufferedAmount() {
        return sealed.bufferedAmount
      },
      close: (code, reason) => sealed.close(code, reason),
    })
  }

  /** Sends an end frame and closes the session. */
  private end(code: number, reason: string): void {
    if (this.isEnded) return
    this.send(FRAME_KIND.end, encodeEndBody(code, reason))
    this.closeSilently()
  }

  /** Closes the session without notifying the client. */
  closeSilently(): void {
    if (this.isEnded) return
    this.isEnded = true
    clearTimeout(this.firstMessageTimer)
    this.channel?.abort()
    this.handlers?.onClose()
  }
}
