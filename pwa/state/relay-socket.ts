// A WebSocket-like connection to an agent through a tracker cluster's relay (wire/agent/agent-relay.ts).
// Traffic is end-to-end encrypted, and the agent must prove the key that was learned at pairing. Close codes
// from the relay are not trusted, except for pairing rejections.

import {
  decodeKey,
  encodeKey,
  NAMEPLATE_LENGTH,
  PAIRING_CHANNEL,
  RELAY_CLOSE,
  SESSION_PROLOGUE,
  TARGET_KIND,
  WEB_UI_PROTOCOL,
} from '@skep/wire/agent/agent-relay.ts'
import { MAX_CONTROL_MESSAGE_BYTES, RELAY_PATH, tokenSubprotocol } from '@skep/wire/agent/control-socket.ts'
import type { PairingReply } from '@skep/wire/agent/pairing.ts'
import { SESSION_ID_BYTES, startExchange } from '@skep/wire/crypto/cpace.ts'
import { type Ciphers, deriveCiphers, noiseInitiate } from '@skep/wire/crypto/noise.ts'
import { CLOSE_ABNORMAL, EncryptedChannel } from '@skep/wire/crypto/secure-channel.ts'
import type { Socket } from './connection.ts'

/** Handshake timeout in milliseconds. */
const HANDSHAKE_TIMEOUT_MS = 15_000

/**
 * A handshake's first message and the function that completes it. `finish` returns null if authentication
 * fails.
 */
type ClientHandshake = { readonly message: Uint8Array; finish(response: Uint8Array): Ciphers | null }

function keyHandshake(key: Uint8Array): ClientHandshake {
  const { message, finish } = noiseInitiate(key, SESSION_PROLOGUE)
  return {
    message: Uint8Array.of(TARGET_KIND.key, ...key, ...message),
    finish: (response) => finish(response)?.ciphers ?? null,
  }
}

function codeHandshake(code: string): ClientHandshake {
  const session = crypto.getRandomValues(new Uint8Array(SESSION_ID_BYTES))
  const channel = new TextEncoder().encode(PAIRING_CHANNEL)
  const shared = startExchange({ password: code, channel, session, isInitiator: true })
  const nameplate = new TextEncoder().encode(code.slice(0, NAMEPLATE_LENGTH))
  return {
    message: Uint8Array.of(TARGET_KIND.nameplate, ...nameplate, ...session, ...shared.share),
    finish: (response) => {
      const secret = shared.finish(response)
      return secret === null ? null : deriveCiphers(secret, channel, true)
    },
  }
}

class RelayedSocket implements Socket {
  readyState: number = WebSocket.CONNECTING
  recordsReceived = 0
  onmessage: Socket['onmessage'] = null
  onclose: Socket['onclose'] = null
  private readonly webSocket: WebSocket
  private channel: EncryptedChannel | null = null
  private readonly handshakeTimer: number

  /**
   * `first` is the first encrypted message. `ownToken` is this browser's token for the agent that served the
   * web UI and proxies to its cluster, or null if the cluster served it directly.
   */
  constructor({ message, finish }: ClientHandshake, first: string, ownToken: string | null) {
    const url = new URL(RELAY_PATH, location.href)
    url.protocol = location.protocol === 'https:' ? 'wss:' : 'ws:'
    const webSocket = new WebSocket(
      url,
      ownToken === null ? WEB_UI_PROTOCOL : [WEB_UI_PROTOCOL, tokenSubprotocol(ownToken)],
    )
    this.webSocket = webSocket
    webSocket.binaryType = 'arraybuffer'
    this.handshakeTimer = window.setTimeout(() => webSocket.close(), HANDSHAKE_TIMEOUT_MS)
    webSocket.onopen = () => webSocket.send(Uint8Array.from(message))
    webSocket.onmessage = ({ data }) => {
      const bytes = new Uint8Array(data as ArrayBuffer)
      this.recordsReceived++
      if (this.channel !== null) return this.channel.receive(bytes)
      clearTimeout(this.handshakeTimer)
      const ciphers = finish(bytes)
      if (ciphers === null) return webSocket.close()
      this.openChannel(ciphers)
      this.send(first)
    }
    // This close code comes from the untrusted relay, so only a pairing rejection is passed on.
    webSocket.onclose = ({ code, reason }) =>
      this.handleClose(code === RELAY_CLOSE.code ? code : CLOSE_ABNORMAL, reason)
  }

  private openChannel(ciphers: Ciphers): void {
    this.readyState = WebSocket.OPEN
    this.channel = new EncryptedChannel({
      ciphers,
      maxMessageBytes: MAX_CONTROL_MESSAGE_BYTES,
      send: (record) => {
        if (this.webSocket.readyState === WebSocket.OPEN) this.webSocket.send(Uint8Array.from(record))
      },
      onMessage: (data) => this.onmessage?.({ data }),
      onClose: (code, reason) => this.handleClose(code, reason),
    })
  }

  private handleClose(code: number, reason: string): void {
    if (this.readyState === WebSocket.CLOSED) return
    this.readyState = WebSocket.CLOSED
    clearTimeout(this.handshakeTimer)
    this.webSocket.close()
    this.onclose?.({ code, reason })
  }

  send(text: string): void {
    this.channel?.send(text)
  }

  close(): void {
    this.handleClose(CLOSE_ABNORMAL, '')
  }
}

/** Connects to an agent by its public key, in the format of `encodeKey`. */
export const connectViaRelay = (key: string, token: string, ownToken: string | null): Socket =>
  new RelayedSocket(keyHandshake(decodeKey(key)!), token, ownToken)

export type RelayedReply = PairingReply & { readonly key?: string; readonly agent?: string }

/**
 * Pairs through the relay. `key` is the agent's key from a QR code's URL, or null to find the agent by code
 * alone.
 */
export function pairViaRelay(
  code: string,
  key: string | null,
  request: object,
  ownToken: string | null,
): Promise<RelayedReply> {
  const known = key === null ? null : decodeKey(key)
  return new Promise((resolve, reject) => {
    const socket = new RelayedSocket(
      known === null ? codeHandshake(code) : keyHandshake(known),
      JSON.stringify({ ...request, code }),
      ownToken,
    )
    socket.onmessage = ({ data }) => {
      const reply = JSON.parse(data as string) as RelayedReply
      // The handshake authenticated this key, so ignore any other key in the reply.
      resolve({ ...reply, ...(known === null ? {} : { key: encodeKey(known) }) })
    }
    socket.onclose = ({ code: end, reason }) =>
      end === RELAY_CLOSE.code ? resolve({ refused: reason as 'wrong' }) : reject(new Error(reason))
  })
}
