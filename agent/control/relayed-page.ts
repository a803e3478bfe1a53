// One page that calls through a relay: it is answered by the agent's own key, or by a pairing code, and says
// all else sealed, so that the relay can neither read along nor command. Refuses: whoever is no device of
// this agent; the user's own token, which never leaves his machine; to wait long for a first word.

import { encodeEnd, FRAME, keyText, PAIR, RELAY_CLOSE, TALK, TO } from '@skep/wire/agent-relay.ts'
import { CLOSE, MESSAGE_MOST_BYTES } from '@skep/wire/control-socket.ts'
import { SESSION_BYTES, SHARE_BYTES, share } from '@skep/wire/cpace.ts'
import { answer, type Ciphers, ciphersOf, publicOf } from '@skep/wire/noise.ts'
import { type PairingReply, readPairingRequest } from '@skep/wire/pairing.ts'
import { BROKEN, Sealed } from '@skep/wire/sealed.ts'
import type { Devices, Holder } from './devices.ts'
import type { Socket } from './page.ts'
import { Refusal } from './refusal.ts'
import type { Entered } from './server.ts'

/** Milliseconds. */
const FIRST_MS = 10_000
/** Of its token, or of a pairing request. */
const FIRST_MOST_BYTES = 4096
/** Who has more to read than this is ended, bytes: the whole state of many torrents fits well. */
const UNREAD_MOST_BYTES = 64 * 1024 * 1024
/** RFC 6455, 7.4.1. */
const DONE = 1000

export type Calls = {
  /** This agent's. */
  readonly secret: Uint8Array
  /** What people call this agent. */
  readonly name: string
  readonly devices: Devices
  readonly now: () => number
  /** As `ControlServer.enter`. */
  readonly enter: (holder: Holder, socket: Socket) => Entered
}

export class RelayedPage {
  private readonly o: Calls
  private readonly send: (kind: number, body: Uint8Array) => void
  private sealed: Sealed | null = null
  private entered: Entered | null = null
  /** By which it was called; null: by the agent's key. */
  private code: string | null = null
  private heard = false
  /** Nothing more is said or heard. */
  isOver = false
  private readonly late: NodeJS.Timeout

  /** `first`: a byte of `TO`, and the page's first words. */
  constructor(first: Uint8Array, calls: Calls, send: (kind: number, body: Uint8Array) => void) {
    this.o = calls
    this.send = send
    this.late = setTimeout(() => this.end(CLOSE.unauthorized, 'handshake timed out'), FIRST_MS)
    if (first[0] === TO.key) this.byKey(first.subarray(1))
    else this.byCode(first.subarray(1))
  }

  private byKey(called: Uint8Array): void {
    const answered = answer(this.o.secret, TALK, called)
    if (answered === null) {
      this.end(CLOSE.malformed, 'invalid handshake')
      return
    }
    this.send(FRAME.data, answered.message)
    this.open(answered.ciphers)
  }

  private byCode(said: Uint8Array): void {
    const offered = this.o.devices.offered(this.o.now())
    if ('refused' in offered) {
      this.end(RELAY_CLOSE.code, offered.refused)
      return
    }
    this.code = offered.code
    const [session, theirs] = [said.slice(0, SESSION_BYTES), said.slice(SESSION_BYTES)]
    const channel = new TextEncoder().encode(PAIR)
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
    const sealed = new Sealed({
      ciphers,
      mostBytes: MESSAGE_MOST_BYTES,
      send: (record) => this.send(FRAME.data, record),
      heard: (text) => this.hear(text),
      closed: (code, reason) => {
        // Whoever has another code made another secret of it.
        const isWrong = code === BROKEN && this.code !== null && !this.heard && !this.isOver
        if (isWrong) this.end(RELAY_CLOSE.code, this.o.devices.missed(this.o.now()))
        else this.end(code === BROKEN ? CLOSE.malformed : code, reason)
      },
    })
    this.sealed = sealed
  }

  /** What came on its channel. */
  take(kind: number, body: Uint8Array): void {
    if (kind === FRAME.data) this.sealed?.hear(body)
    else if (kind === FRAME.end) this.gone()
  }

  private hear(text: string): void {
    if (this.entered !== null) {
      this.entered.hear(text)
      return
    }
    if (this.heard) return
    this.heard = true
    clearTimeout(this.late)
    const asked = text.length > FIRST_MOST_BYTES ? null : readPairingRequest(text)
    if (asked !== null) void this.pair({ ...asked, code: this.code ?? asked.code })
    else if (this.code === null) this.enter(text)
    else this.sealed!.close(CLOSE.malformed, 'a pairing request must be JSON with code and name')
  }

  private async pair(asked: Parameters<Devices['pair']>[0]): Promise<void> {
    const { devices, now, name, secret } = this.o
    try {
      const reply: PairingReply = await devices.pair(asked, now())
      this.sealed!.send(JSON.stringify({ ...reply, agent: name, key: keyText(publicOf(secret)) }))
      this.sealed!.close(DONE, '')
    } catch (error) {
      if (!(error instanceof Refusal)) throw error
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
        if (sealed.unread > UNREAD_MOST_BYTES) this.end(CLOSE.busy, 'send buffer limit exceeded')
        else sealed.send(text)
      },
      get unread() {
        return sealed.unread
      },
      close: (code, reason) => sealed.close(code, reason),
    })
  }

  /** The agent ends it, or its page has said so. */
  private end(code: number, reason: string): void {
    if (this.isOver) return
    this.send(FRAME.end, encodeEnd(code, reason))
    this.gone()
  }

  /** Nobody hears any more. */
  gone(): void {
    if (this.isOver) return
    this.isOver = true
    clearTimeout(this.late)
    this.sealed?.broken()
    this.entered?.closed()
  }
}
