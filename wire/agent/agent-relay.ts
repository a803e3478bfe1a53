// The relay protocol, by which an agent without an open port is reached through a tracker cluster. The agent
// keeps a WebSocket open to one replica's HTTP port. A web UI client connects to any replica and names the
// agent. The cluster is untrusted and forwards only encrypted records (wire/crypto/secure-channel.ts). This
// module also runs in browsers.
//
// The agent connects with the subprotocol `AGENT_PROTOCOL` and sends its public key. The replica starts a
// Noise handshake to that key (wire/crypto/noise.ts), and the agent's response proves possession. Each later
// message is a frame of u8 type, u32 channel and body:
//   network    to the agent, before `open`: an opaque key for the client's IPv4 address or IPv6 /64. Optional
//   open       to the agent: a new client. The body is the client's first message
//   data       both directions
//   end        both directions: u16 code and reason text, as in a WebSocket close frame
//   nameplate  from the agent: prefix of the current pairing code, or empty
//   heartbeat  to the agent, periodically
//
// A client connects with the web UI's subprotocol. Its first message starts with a `TARGET_KIND` byte:
// - `key`: the agent's 32-byte public key, then a Noise handshake message.
// - `nameplate`: the nameplate, then the session ID and share of a CPace exchange (wire/crypto/cpace.ts) over
//   the whole code.
//
// All later messages are forwarded unchanged.

export const AGENT_PROTOCOL = 'skep.relay.agent.v1'
export const WEB_UI_PROTOCOL = 'skep.relay.page.v1'
/**
 * Noise prologues: one for the agent's registration with a replica, and one for a client's session with the
 * agent. Both sides hash these exact strings, so they cannot change: "hold" means registration, and "talk"
 * means a session.
 */
export const REGISTER_PROLOGUE = 'skep relay hold v1'
export const SESSION_PROLOGUE = 'skep relay talk v1'
/** CPace channel identifier, also used to derive the session keys. */
export const PAIRING_CHANNEL = 'skep relay pair v1'

export const FRAME_KIND = { open: 1, data: 2, end: 3, nameplate: 4, heartbeat: 5, network: 6 } as const
export const TARGET_KIND = { key: 1, nameplate: 2 } as const
/** Length of the nameplate. It reveals 10 of the code's 40 bits to the cluster. */
export const NAMEPLATE_LENGTH = 2
/**
 * Maximum message size on either connection: a record of wire/crypto/secure-channel.ts plus its frame header,
 * with a margin.
 */
export const MAX_RELAYED_BYTES = 20 * 1024
/** Heartbeat interval in milliseconds. */
export const RELAY_HEARTBEAT_MS = 10_000

/** Close codes for a client's connection, in addition to `CLOSE` in control-socket.ts. */
export const RELAY_CLOSE = {
  /** No such agent is connected to the cluster. */
  agentNotFound: 4404,
  /** The agent rejected the pairing code. The close reason says why (see pairing.ts). */
  code: 4403,
} as const

export type Frame = { readonly kind: number; readonly channel: number; readonly body: Uint8Array }

const HEADER_BYTES = 5

export function encodeFrame(kind: number, channel: number, body: Uint8Array): Uint8Array<ArrayBuffer> {
  const frame = new Uint8Array(HEADER_BYTES + body.length)
  frame[0] = kind
  new DataView(frame.buffer).setUint32(1, channel)
  frame.set(body, HEADER_BYTES)
  return frame
}

/** Returns null if the message is too short. */
export function decodeFrame(bytes: Uint8Array): Frame | null {
  if (bytes.length < HEADER_BYTES) return null
  const channel = new DataView(bytes.buffer, bytes.byteOffset).getUint32(1)
  return { kind: bytes[0]!, channel, body: bytes.subarray(HEADER_BYTES) }
}

/** Encodes the body of an `end` frame. */
export function encodeEndBody(code: number, reason: string): Uint8Array {
  const text = new TextEncoder().encode(reason)
  const body = new Uint8Array(2 + text.length)
  new DataView(body.buffer).setUint16(0, code)
  body.set(text, 2)
  return body
}

export function decodeEndBody(body: Uint8Array): { readonly code: number; readonly reason: string } {
  if (body.length < 2) return { code: 1011, reason: '' }
  const code = new DataView(body.buffer, body.byteOffset).getUint16(0)
  return { code, reason: new TextDecoder().decode(body.subarray(2)) }
}

/** Encodes a public key for URLs, as 43 base64url characters. */
export const encodeKey = (key: Uint8Array): string =>
  btoa(String.fromCharCode(...key))
    .replaceAll('+', '-')
    .replaceAll('/', '_')
    .replace(/=+$/, '')

/** Decodes the result of `encodeKey`. Returns null if the text is invalid. */
export function decodeKey(text: string): Uint8Array<ArrayBuffer> | null {
  if (!/^[\w-]{43}$/.test(text)) return null
  const bytes = atob(text.replaceAll('-', '+').replaceAll('_', '/'))
  return Uint8Array.from(bytes, (character) => character.charCodeAt(0))
}
