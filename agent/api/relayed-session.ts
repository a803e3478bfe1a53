// One web UI session that arrives through the relay. The handshake uses the agent's static key (Noise) or a
// pairing code (CPace). All later traffic is encrypted, so the relay can neither read nor inject commands.
// Only device tokens are accepted: the local user's token must never leave the machine.

import {
  encodeEnd,
  FRAME,
  keyText,
  PAIRING_CHANNEL,
  RELAY_CLOSE,
  SESSION_PROLOGUE,
  TO,
} from '@skep/wire/agent/agent-relay.ts'
import { CLOSE, MAX_CONTROL_MESSAGE_BYTES } from '@skep/wire/agent/control-socket.ts'
import { SESSION_BYTES, SHARE_BYTES, share } from '@skep/wire/crypto/cpace.ts'
import { type Ciphers, ciphersOf, noiseRespond, publicOf } from '@skep/wire/crypto/noise.ts'
import { type PairingReply, readPairingRequest } from '@skep/wire/agent/pairing.ts'
import { CLOSE_ABNORMAL, EncryptedChannel } from '@skep/wire/crypto/secure-channel.ts'
import type { Devices, Principal } from './auth/devices.ts'
import type { Socket } from './connection.ts'
import { CommandError } from './auth/command-error.ts'
import type { ConnectionHandlers } from './server.ts'

/** Timeout for the client's first encrypted message, in milliseconds. */
const FIRST_MESSAGE_TIMEOUT_MS = 10_000
/** Maximum size of the first message if it is to be parsed as a pairing request. */
const MAX_FIRST_MESSAGE_BYTES = 4096
/**
 * The session is closed if more than this many bytes are buffered. A full snapshot of many torrents fits
 * easily.
 */
const MAX_BUFFERED_BYTES = 64 * 1024 * 1024
/** Normal closure (RFC 6455, section 7.4.1). */
const CLOSE_NORMAL = 1000

export type RelaySessionOptions = {
  /** The agent's static private key. */
  readonly secret: Uint8Array
  /** The agent's display name. */
  readonly name: string
  readonly devices: Devices
  readonly now: () => number
  /** See `ControlServer.enter`. */
  readonly enter: (holder: Principal, socket: Socket) => ConnectionHandlers
}

export class RelaySession {
  private readonly o: RelaySessionOptions
  private readonly send: (kind: number, body: Uint8Array) => void
  private sealed: EncryptedChannel | null = null
  private entered: ConnectionHandlers | null = null
  /** The pairing code used for the handshake, or null if the agent's key was used. */
  private code: string | null = null
  private gotFirstMessage = false
  /** True once the session has ended. */
  isOver = false
  private readonly firstMessageTimer: NodeJS.Timeout

  /** `first` is a `TO` byte followed by the client's handshake message. */
  constructor(first: Uint8Array, calls: RelaySessionOptions, send: (kind: number, body: Uint8Array) => void) {
    this.o = calls
    this.send = send
    this.firstMessageTimer = setTimeout(
      () => this.end(CLOSE.unauthorized, 'handshake timed out'),
      FIRST_MESSAGE_TIMEOUT_MS,
    )
    if (first[0] === TO.key) this.byKey(first.subarray(1))
    else this.byCode(first.subarray(1))
  }

  private byKey(message: Uint8Array): void {
    const handshake = noiseRespond(this.o.secret, SESSION_PROLOGUE, message)
    if (handshake === null) {
      this.end(CLOSE.malformed, 'invalid handshake')
      return
    }
    this.send(FRAME.data, handshake.message)
    this.open(handshake.ciphers)
  }

  private byCode(said: Uint8Array): void {
    const offered = this.o.devices.offered(this.o.now())
    if ('refused' in offered) {
      this.end(RELAY_CLOSE.code, offered.refused)
      return
    }
    this.code = offered.code
    const [session, theirs] = [said.slice(0, SESSION_BYTES), said.slice(SESSION_BYTES)]
    const channel = new TextEncoder().encode(PAIRING_CHANNEL)
    const shared = share({ password: offered.code, channel, session, begins: false })
    const secret = theirs.length === SHARE_BYTES ? shared.finish(theirs) : null
    if (secret === null) {
      this.end(CLOSE.malformed, 'invalid handshake')
      return
    }
    this.send(FRAME.data, shared.share)
    this.open(ciphersOf(secret, channel, false))
  }

  private open(ciphers: Ciphers): void {
    const sealed = new EncryptedChannel({
      ciphers,
      mostBytes: MAX_CONTROL_MESSAGE_BYTES,
      send: (record) => this.send(FRAME.data, record),
      heard: (text) => this.onMessage(text),
      closed: (code, reason) => {
        // A wrong code yields a different key, so the first record fails to decrypt.
        const isWrong = code === CLOSE_ABNORMAL && this.code !== null && !this.gotFirstMessage && !this.isOver
        if (isWrong) this.end(RELAY_CLOSE.code, this.o.devices.missed(this.o.now()))
        else this.end(code === CLOSE_ABNORMAL ? CLOSE.malformed : code, reason)
      },
    })
    this.sealed = sealed
  }

  /** Handles a frame received on this session's channel. */
  take(kind: number, body: Uint8Array): void {
    if (kind === FRAME.data) this.sealed?.hear(body)
    else if (kind === FRAME.end) this.gone()
  }

  private onMessage(text: string): void {
    if (this.entered !== null) {
      this.entered.hear(text)
      return
    }
    if (this.gotFirstMessage) return
    this.gotFirstMessage = true
    clearTimeout(this.firstMessageTimer)
    const request = text.length > MAX_FIRST_MESSAGE_BYTES ? null : readPairingRequest(text)
    if (request !== null) void this.pair({ ...request, code: this.code ?? request.code })
    else if (this.code === null) this.enter(text)
    else this.sealed!.close(CLOSE.malformed, 'a pairing request must be JSON with code and name')
  }

  private async pair(request: Parameters<Devices['pair']>[0]): Promise<void> {
    const { devices, now, name, secret } = this.o
    try {
      const reply: PairingReply = await devices.pair(request, now())
      this.sealed!.send(JSON.stringify({ ...reply, agent: name, key: keyText(publicOf(secret)) }))
      this.sealed!.close(CLOSE_NORMAL, '')
    } catch (error) {
      if (!(error instanceof CommandError)) throw error
      this.sealed!.close(CLOSE.busy, error.message)
    }
  }

  private enter(token: string): void {
    const holder = this.o.devices.find(token)
    const sealed = this.sealed!
    if (holder === null) {
      sealed.close(CLOSE.unauthorized, 'this device is not paired')
      return
    }
    this.entered = this.o.enter(holder, {
      send: (text) => {
        if (sealed.unread > MAX_BUFFERED_BYTES) this.end(CLOSE.busy, 'send buffer limit exceeded')
        else sealed.send(text)
      },
      get unread() {
        return sealed.unread
      },
      close: (code, reason) => sealed.close(code, reason),
    })
  }

  /** Sends an end frame and closes the session. */
  private end(code: number, reason: string): void {
    if (this.isOver) return
    this.send(FRAME.end, encodeEnd(code, reason))
    this.gone()
  }

  /** Closes the session without notifying the client. */
  gone(): void {
    if (this.isOver) return
    this.isOver = true
    clearTimeout(this.firstMessageTimer)
    this.sealed?.broken()
    this.entered?.closed()
  }
}
