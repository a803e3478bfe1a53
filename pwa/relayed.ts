// An agent that is reached through a tracker cluster, as if by a WebSocket of its own: what is said is sealed
// for the agent's key, which came with the pairing (wire/agent-relay.ts). Refuses: an agent that cannot prove
// that key; to believe the cluster why a connection ended.

import {
  keyText,
  PAGE_PROTOCOL,
  PAIR,
  PLATE_CHARACTERS,
  RELAY_CLOSE,
  readKey,
  TALK,
  TO,
} from '@skep/wire/agent-relay.ts'
import { MESSAGE_MOST_BYTES, RELAY_PATH, tokenProtocol } from '@skep/wire/control-socket.ts'
import { SESSION_BYTES, share } from '@skep/wire/cpace.ts'
import { type Ciphers, call, ciphersOf } from '@skep/wire/noise.ts'
import type { PairingReply } from '@skep/wire/pairing.ts'
import { BROKEN, Sealed } from '@skep/wire/sealed.ts'
import type { Socket } from './link.ts'

/** For the agent to answer the first message, milliseconds. */
const ANSWER_MS = 15_000

/** Whom a page calls, and what it makes of the answer; null: it is not the one. */
type Calling = { readonly message: Uint8Array; finish(answer: Uint8Array): Ciphers | null }

function byKey(key: Uint8Array): Calling {
  const { message, finish } = call(key, TALK)
  return {
    message: Uint8Array.of(TO.key, ...key, ...message),
    finish: (answer) => finish(answer)?.ciphers ?? null,
  }
}

function byCode(code: string): Calling {
  const session = crypto.getRandomValues(new Uint8Array(SESSION_BYTES))
  const channel = new TextEncoder().encode(PAIR)
  const shared = share({ password: code, channel, session, begins: true })
  const plate = new TextEncoder().encode(code.slice(0, PLATE_CHARACTERS))
  return {
    message: Uint8Array.of(TO.plate, ...plate, ...session, ...shared.share),
    finish: (answer) => {
      const secret = shared.finish(answer)
      return secret === null ? null : ciphersOf(secret, channel, true)
    },
  }
}

class Relayed implements Socket {
  readyState: number = WebSocket.CONNECTING
  recordsReceived = 0
  onmessage: Socket['onmessage'] = null
  onclose: Socket['onclose'] = null
  private readonly way: WebSocket
  private sealed: Sealed | null = null
  private readonly late: number

  /**
   * `first`: what the agent is told before anything else. `home`: this browser's token at the agent from
   * which the page came, and which hands on to its cluster; null: it came from there.
   */
  constructor({ message, finish }: Calling, first: string, home: string | null) {
    const url = new URL(RELAY_PATH, location.href)
    url.protocol = location.protocol === 'https:' ? 'wss:' : 'ws:'
    const way = new WebSocket(url, home === null ? PAGE_PROTOCOL : [PAGE_PROTOCOL, tokenProtocol(home)])
    this.way = way
    way.binaryType = 'arraybuffer'
    this.late = window.setTimeout(() => way.close(), ANSWER_MS)
    way.onopen = () => way.send(Uint8Array.from(message))
    way.onmessage = ({ data }) => {
      const bytes = new Uint8Array(data as ArrayBuffer)
      this.recordsReceived++
      if (this.sealed !== null) return this.sealed.hear(bytes)
      clearTimeout(this.late)
      const ciphers = finish(bytes)
      if (ciphers === null) return way.close()
      this.open(ciphers)
      this.send(first)
    }
    // Its code is the cluster's word: only for who has no agent's word yet.
    way.onclose = ({ code, reason }) => this.ended(code === RELAY_CLOSE.code ? code : BROKEN, reason)
  }

  private open(ciphers: Ciphers): void {
    this.readyState = WebSocket.OPEN
    this.sealed = new Sealed({
      ciphers,
      mostBytes: MESSAGE_MOST_BYTES,
      send: (record) => {
        if (this.way.readyState === WebSocket.OPEN) this.way.send(Uint8Array.from(record))
      },
      heard: (data) => this.onmessage?.({ data }),
      closed: (code, reason) => this.ended(code, reason),
    })
  }

  private ended(code: number, reason: string): void {
    if (this.readyState === WebSocket.CLOSED) return
    this.readyState = WebSocket.CLOSED
    clearTimeout(this.late)
    this.way.close()
    this.onclose?.({ code, reason })
  }

  send(text: string): void {
    this.sealed?.send(text)
  }

  close(): void {
    this.ended(BROKEN, '')
  }
}

/** `key`: as `keyText` has it. */
export const dial = (key: string, token: string, home: string | null): Socket =>
  new Relayed(byKey(readKey(key)!), token, home)

export type RelayedReply = PairingReply & { readonly key?: string; readonly agent?: string }

/** `key`: of the agent, from the address that a QR code has; null: the code alone leads to it. */
export function pairBy(
  code: string,
  key: string | null,
  request: object,
  home: string | null,
): Promise<RelayedReply> {
  const known = key === null ? null : readKey(key)
  return new Promise((resolve, reject) => {
    const socket = new Relayed(
      known === null ? byCode(code) : byKey(known),
      JSON.stringify({ ...request, code }),
      home,
    )
    socket.onmessage = ({ data }) => {
      const reply = JSON.parse(data as string) as RelayedReply
      // By its key it has answered: what it says of another one is none of it.
      resolve({ ...reply, ...(known === null ? {} : { key: keyText(known) }) })
    }
    socket.onclose = ({ code: end, reason }) =>
      end === RELAY_CLOSE.code ? resolve({ refused: reason as 'wrong' }) : reject(new Error(reason))
  })
}
