// What the extension protocol carries (BEP 10): its handshake, the info dictionary in parts of 16 KiB (BEP
// 9), and peers heard of (BEP 11). All of it comes from strangers: what has the wrong type counts as not
// said. Refuses: long names, control characters in them, more peers than a message may bring.

import { type Bencode, decode, type Encodable, encode } from './bencode.ts'
import { decodePeers, encodePeers, type Peer } from './compact.ts'
import { METAINFO_LIMITS } from './contents.ts'
import { formatIPv4, formatIPv6, parseIPv4, parseIPv6 } from './ip.ts'

/** The numbers under which we take extended messages; 0 is the handshake itself. */
export const EXTENDED = { handshake: 0, metadata: 1, pex: 2 } as const

/** Of a logical name, in UTF-8. */
export const NAME_MOST_BYTES = 63
const CLIENT_MOST_BYTES = 128
/** The largest info dictionary that is accepted from peers: the same limit as for a .torrent file. */
export const METADATA_MOST_BYTES = METAINFO_LIMITS.bytes
export const METADATA_PART_BYTES = 16 * 1024
/** Peers taken from one PEX message, and of each family put into one (BEP 11 asks for 50). */
const PEX_MOST = 50
const LIMITS = { depth: 8, bytes: 1024 * 1024, values: 10_000 }

export type ExtendedHandshake = {
  /** The numbers under which the speaker takes these messages; 0: it does not. */
  readonly metadata: number
  readonly pex: number
  /** The client's own name and version; empty: not said. */
  readonly client: string
  /**
   * Skep's own key `skep_name`: what its user calls this agent; empty: nothing. Anybody may claim any name.
   */
  readonly name: string
  /** Requests that it lets wait (`reqq`); 0: not said. */
  readonly requestsMost: number
  /** The port where it listens; 0: not said. */
  readonly port: number
  /** Our address as it sees it; null: not said. */
  readonly yourAddress: string | null
  /** Bytes of the info dictionary; 0: it has none, or says none. */
  readonly metadataBytes: number
  /** BEP 21: wants nothing. */
  readonly uploadOnly: boolean
}

/** The body of an extended message, its number first. */
export function encodeExtendedHandshake(said: ExtendedHandshake): Uint8Array {
  const known = { lt_donthave: undefined, ut_metadata: said.metadata, ut_pex: said.pex }
  return withNumber(EXTENDED.handshake, {
    m: Object.fromEntries(Object.entries(known).filter(([, number]) => number !== undefined && number > 0)),
    v: said.client || undefined,
    skep_name: said.name || undefined,
    reqq: said.requestsMost || undefined,
    p: said.port || undefined,
    yourip: said.yourAddress === null ? undefined : (addressBytes(said.yourAddress) ?? undefined),
    metadata_size: said.metadataBytes || undefined,
    upload_only: said.uploadOnly ? 1 : undefined,
  })
}

const addressBytes = (text: string): Uint8Array | null => parseIPv4(text) ?? parseIPv6(text)

/** `body`: what follows the number. Null: no dictionary. */
export function decodeExtendedHandshake(body: Uint8Array): ExtendedHandshake | null {
  const decoded = decode(body, LIMITS)
  if (!decoded.ok || !(decoded.value instanceof Map)) return null
  const said: ReadonlyMap<string, Bencode> = decoded.value
  const m = said.get('m')
  const numbers: ReadonlyMap<string, Bencode> = m instanceof Map ? m : new Map()
  const own = said.get('yourip')
  return {
    metadata: whole(numbers.get('ut_metadata'), 255),
    pex: whole(numbers.get('ut_pex'), 255),
    client: saidName(said.get('v'), CLIENT_MOST_BYTES),
    name: saidName(said.get('skep_name'), NAME_MOST_BYTES),
    requestsMost: whole(said.get('reqq'), 2 ** 31),
    port: whole(said.get('p'), 65535),
    yourAddress:
      own instanceof Uint8Array
        ? own.length === 4
          ? formatIPv4(own)
          : own.length === 16
            ? formatIPv6(own)
            : null
        : null,
    metadataBytes: whole(said.get('metadata_size'), METADATA_MOST_BYTES),
    uploadOnly: whole(said.get('upload_only'), 2 ** 31) > 0,
  }
}

/** A whole number from 0 to `most`; 0 for anything else. */
const whole = (value: Bencode | undefined, most: number): number =>
  typeof value === 'number' && value >= 0 && value <= most ? value : 0

/** Text of a stranger, fit to be shown: nothing that steers a terminal or turns the direction of reading. */
function saidName(value: Bencode | undefined, mostBytes: number): string {
  if (!(value instanceof Uint8Array)) return ''
  const text = new TextDecoder().decode(value.subarray(0, mostBytes))
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\ufffd]/gu, '').trim()
}

export type MetadataMessage =
  | { readonly kind: 'request' | 'reject'; readonly part: number }
  | { readonly kind: 'data'; readonly part: number; readonly totalBytes: number; readonly bytes: Uint8Array }

const METADATA_KINDS = ['request', 'data', 'reject'] as const

/** `number`: under which the receiver takes it. */
export function encodeMetadata(number: number, message: MetadataMessage): Uint8Array {
  const head = withNumber(number, {
    msg_type: METADATA_KINDS.indexOf(message.kind),
    piece: message.part,
    total_size: message.kind === 'data' ? message.totalBytes : undefined,
  })
  if (message.kind !== 'data') return head
  const bytes = new Uint8Array(head.length + message.bytes.length)
  bytes.set(head)
  bytes.set(message.bytes, head.length)
  return bytes
}

/** Null: not one, or of a kind to come. `bytes` is a view into `body`. */
export function decodeMetadata(body: Uint8Array): MetadataMessage | null {
  // The dictionary ends somewhere, and the part's bytes follow: its three members are integers.
  const head = /^d(?:\d{1,3}:[a-z_]{1,32}i-?\d{1,20}e){1,8}e/.exec(latin1(body.subarray(0, 512)))
  if (head === null) return null
  const decoded = decode(body.subarray(0, head[0].length), LIMITS)
  if (!decoded.ok || !(decoded.value instanceof Map)) return null
  const said: ReadonlyMap<string, Bencode> = decoded.value
  const [type, part] = [said.get('msg_type'), said.get('piece')]
  const kind = typeof type === 'number' ? METADATA_KINDS[type] : undefined
  if (kind === undefined || typeof part !== 'number' || part < 0 || part > 65535) return null
  if (kind !== 'data') return { kind, part }
  const bytes = body.subarray(head[0].length)
  if (bytes.length === 0 || bytes.length > METADATA_PART_BYTES) return null
  return { kind, part, totalBytes: whole(said.get('total_size'), METADATA_MOST_BYTES), bytes }
}

const latin1 = (bytes: Uint8Array): string => String.fromCharCode(...bytes)

export type PexPeer = Peer & { readonly seeder: boolean }

/** What changed since the last message; at most 50 of each family and kind are said. */
export function encodePex(number: number, added: readonly PexPeer[], dropped: readonly Peer[]): Uint8Array {
  const of = (peers: readonly PexPeer[], family: 4 | 6): readonly PexPeer[] =>
    peers.filter(({ address }) => address.includes(':') === (family === 6)).slice(0, PEX_MOST)
  const flags = (peers: readonly PexPeer[]): Uint8Array =>
    Uint8Array.from(peers, ({ seeder }) => (seeder ? 0x02 : 0))
  const gone = dropped.map((peer) => ({ ...peer, seeder: false }))
  return withNumber(number, {
    added: encodePeers(of(added, 4), 4),
    'added.f': flags(of(added, 4)),
    added6: encodePeers(of(added, 6), 6),
    'added6.f': flags(of(added, 6)),
    dropped: encodePeers(of(gone, 4), 4),
    dropped6: encodePeers(of(gone, 6), 6),
  })
}

/** The peers that were added; null: no such message. Those gone are none of our business. */
export function decodePex(body: Uint8Array): PexPeer[] | null {
  const decoded = decode(body, LIMITS)
  if (!decoded.ok || !(decoded.value instanceof Map)) return null
  const said: ReadonlyMap<string, Bencode> = decoded.value
  return ([4, 6] as const).flatMap((family) => {
    const key = family === 4 ? 'added' : 'added6'
    const [bytes, flags] = [said.get(key), said.get(`${key}.f`)]
    const peers = bytes instanceof Uint8Array ? (decodePeers(bytes, family) ?? []) : []
    return peers.slice(0, PEX_MOST).map((peer, i) => ({
      ...peer,
      seeder: flags instanceof Uint8Array && ((flags[i] ?? 0) & 0x02) !== 0,
    }))
  })
}

function withNumber(number: number, dictionary: Encodable): Uint8Array {
  const value = encode(dictionary)
  const bytes = new Uint8Array(1 + value.length)
  bytes[0] = number
  bytes.set(value, 1)
  return bytes
}
