// DHT messages: KRPC (BEP 5) for both address families (BEP 32), with `ip` (BEP 42) and `ro` (BEP 43). Each
// datagram is one bencoded dictionary. Decoding never throws. Rejects node IDs and addresses of the wrong
// length, and port 0. An invalid query decodes to the error code to send back.
//
// Dictionary keys:
//   t    transaction ID
//   y    message type: q (query), r (response) or e (error)
//   q, a method and arguments of a query
//   r    return values
//   e    [code, text]
//   v    client version
//   ip   the requester's address as the responder sees it
//   ro   1 if the requester is read-only

import { formatIPv4, formatIPv6, parseIpAddress } from '../net/ip.ts'
import { type Bencode, decode, type Encodable, encode, latin1 } from './bencode.ts'

export const NODE_ID_BYTES = 20
/** Maximum size of an outgoing datagram (BEP 32, "Maximum packet size"). */
export const MAX_DHT_DATAGRAM_BYTES = 1024
/** Maximum size of an incoming datagram. bittorrent-dht 11 sends all stored peers, at 8 bytes each. */
const MAX_INCOMING_BYTES = 4096
const BENCODE_LIMITS = { depth: 5, bytes: MAX_INCOMING_BYTES, values: 512 }
/** Maximum lengths of a transaction ID and a token, in bytes. Both are echoed back. */
const MAX_TRANSACTION_BYTES = 32
const MAX_TOKEN_BYTES = 64

export type Family = 4 | 6
export type Endpoint = { readonly address: string; readonly port: number }
export type NodeInfo = Endpoint & { readonly id: Uint8Array }

/** The address families of the nodes to return (BEP 32). Null means the family of the query. */
export type WantedFamilies = { readonly 4: boolean; readonly 6: boolean } | null

/** The method and arguments of a query. */
export type DhtQuery =
  | { readonly method: 'ping' }
  | { readonly method: 'find_node'; readonly target: Uint8Array; readonly want: WantedFamilies }
  | { readonly method: 'get_peers'; readonly target: Uint8Array; readonly want: WantedFamilies }
  | {
      readonly method: 'announce_peer'
      readonly target: Uint8Array
      /** 0 means the datagram's source port (`implied_port`). */
      readonly port: number
      readonly token: Uint8Array
    }

export type DhtResponse = {
  readonly id: Uint8Array
  readonly nodes4?: readonly NodeInfo[] | undefined
  readonly nodes6?: readonly NodeInfo[] | undefined
  readonly peers?: readonly Endpoint[]
  readonly token?: Uint8Array
}

export type DhtMessage =
  | {
      readonly kind: 'query'
      readonly transaction: Uint8Array
      readonly id: Uint8Array
      readonly readOnly: boolean
      readonly query: DhtQuery
    }
  | {
      readonly kind: 'response'
      readonly transaction: Uint8Array
      readonly response: DhtResponse
      /** Our address as the responder sees it. */
      readonly externalEndpoint: Endpoint | null
    }
  | { readonly kind: 'error'; readonly transaction: Uint8Array; readonly code: number }
  /** An invalid query, which must get error 203 (protocol error) or 204 (method unknown). */
  | { readonly kind: 'refused'; readonly transaction: Uint8Array; readonly code: 203 | 204 }

/** Decodes a datagram. Returns null if it is not a DHT message or is a malformed response. Never throws. */
export function decodeDht(bytes: Uint8Array): DhtMessage | null {
  const decoded = decode(bytes, BENCODE_LIMITS)
  if (!decoded.ok || !(decoded.value instanceof Map)) return null
  const message = decoded.value as Dictionary
  const transaction = message.get('t')
  if (!(transaction instanceof Uint8Array) || transaction.length > MAX_TRANSACTION_BYTES) return null
  switch (textOf(message.get('y'))) {
    case 'q':
      return readQuery(message, transaction)
    case 'r':
      return readResponse(message, transaction)
    case 'e': {
      const code = Array.isArray(message.get('e')) ? (message.get('e') as readonly Bencode[])[0] : null
      return typeof code === 'number' ? { kind: 'error', transaction, code } : null
    }
    default:
      return null
  }
}

type Dictionary = ReadonlyMap<string, Bencode>

function textOf(value: Bencode | undefined): string {
  return value instanceof Uint8Array ? latin1(value) : ''
}

function bytesOfLength(value: Bencode | undefined, length: number): Uint8Array | null {
  return value instanceof Uint8Array && value.length === length ? value : null
}

function readQuery(message: Dictionary, transaction: Uint8Array): DhtMessage {
  const values = message.get('a')
  const id = values instanceof Map ? bytesOfLength((values as Dictionary).get('id'), NODE_ID_BYTES) : null
  if (id === null) return { kind: 'refused', transaction, code: 203 }
  const query = readQueryArguments(textOf(message.get('q')), values as Dictionary)
  if (typeof query === 'number') return { kind: 'refused', transaction, code: query }
  return { kind: 'query', transaction, id, readOnly: message.get('ro') === 1, query }
}

/**
 * Parses a query's arguments. An unknown method with a target is treated as `find_node`, as in other clients.
 */
function readQueryArguments(method: string, values: Dictionary): DhtQuery | 203 | 204 {
  if (method === 'ping') return { method }
  const target = bytesOfLength(values.get('info_hash') ?? values.get('target'), NODE_ID_BYTES)
  const known = method === 'find_node' || method === 'get_peers' || method === 'announce_peer'
  if (target === null) return known ? 203 : 204
  if (method !== 'announce_peer')
    return {
      method: method === 'get_peers' ? method : 'find_node',
      target,
      want: readWant(values.get('want')),
    }
  const token = values.get('token')
  const implied = values.get('implied_port')
  const port = implied !== undefined && implied !== 0 ? 0 : values.get('port')
  if (!(token instanceof Uint8Array) || token.length > MAX_TOKEN_BYTES) return 203
  if (typeof port !== 'number' || port < 0 || port > 65_535 || (port === 0 && !implied)) return 203
  return { method, target, port, token }
}

function readWant(value: Bencode | undefined): WantedFamilies {
  if (!Array.isArray(value)) return null
  const families = value.map(textOf)
  const want = { 4: families.includes('n4'), 6: families.includes('n6') }
  return want[4] || want[6] ? want : null
}

function readResponse(message: Dictionary, transaction: Uint8Array): DhtMessage | null {
  const values = message.get('r')
  if (!(values instanceof Map)) return null
  const id = bytesOfLength(values.get('id'), NODE_ID_BYTES)
  if (id === null) return null
  const token = values.get('token')
  const peers = values.get('values')
  const response = {
    id,
    nodes4: readNodes(values.get('nodes'), 4),
    nodes6: readNodes(values.get('nodes6'), 6),
    peers: Array.isArray(peers) ? peers.map(readEndpoint).filter((peer) => peer !== null) : [],
    ...(token instanceof Uint8Array && token.length <= MAX_TOKEN_BYTES ? { token } : {}),
  }
  return { kind: 'response', transaction, response, externalEndpoint: readEndpoint(message.get('ip')) }
}

const ADDRESS_BYTES = { 4: 4, 6: 16 } as const

/** Decodes compact node info, dropping nodes with port 0. Returns an empty list if the length is invalid. */
export function readNodes(value: Bencode | undefined, family: Family): NodeInfo[] {
  const size = NODE_ID_BYTES + ADDRESS_BYTES[family] + 2
  if (!(value instanceof Uint8Array) || value.length % size !== 0) return []
  const nodes: NodeInfo[] = []
  for (let at = 0; at < value.length; at += size) {
    const endpoint = readEndpoint(value.subarray(at + NODE_ID_BYTES, at + size))
    if (endpoint !== null)
      nodes.push({ id: new Uint8Array(value.subarray(at, at + NODE_ID_BYTES)), ...endpoint })
  }
  return nodes
}

function readEndpoint(value: Bencode | undefined): Endpoint | null {
  if (!(value instanceof Uint8Array) || (value.length !== 6 && value.length !== 18)) return null
  const at = value.length - 2
  const port = (value[at]! << 8) | value[at + 1]!
  return port === 0 ? null : { address: at === 4 ? formatIPv4(value) : formatIPv6(value), port }
}

/** Returns the 4 or 16 bytes of an IP address. Throws a RangeError if it is invalid. */
export function addressBytes(address: string): Uint8Array {
  const bytes = parseIpAddress(address)
  if (bytes === null) throw new RangeError(`${address}: not an IP address`)
  return bytes
}

function endpointBytes({ address, port }: Endpoint): Uint8Array {
  const bytes = addressBytes(address)
  const out = new Uint8Array(bytes.length + 2)
  out.set(bytes)
  out[bytes.length] = port >>> 8
  out[bytes.length + 1] = port & 0xff
  return out
}

/** Encodes nodes of one address family as compact node info. */
export function writeNodes(nodes: readonly NodeInfo[]): Uint8Array {
  const parts = nodes.flatMap((node) => [node.id, endpointBytes(node)])
  const out = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0))
  let at = 0
  for (const part of parts) {
    out.set(part, at)
    at += part.length
  }
  return out
}

/** Our `v` value: a two-letter client ID (BEP 20) and two version bytes. */
const CLIENT_VERSION = Uint8Array.of(0x53, 0x6b, 0, 3)

export function encodeQuery(
  transaction: Uint8Array,
  id: Uint8Array,
  query: DhtQuery,
  readOnly: boolean,
): Uint8Array {
  const a: { [key: string]: Encodable | undefined } = { id }
  if (query.method === 'announce_peer') {
    a.info_hash = query.target
    a.port = query.port
    a.token = query.token
    if (query.port === 0) a.implied_port = 1
  } else if (query.method !== 'ping') {
    a[query.method === 'find_node' ? 'target' : 'info_hash'] = query.target
    const { want } = query
    if (want !== null) a.want = [...(want[4] ? ['n4'] : []), ...(want[6] ? ['n6'] : [])]
  }
  return encode({
    a,
    q: query.method,
    ...(readOnly ? { ro: 1 } : {}),
    t: transaction,
    v: CLIENT_VERSION,
    y: 'q',
  })
}

/**
 * Encodes a response with as many of its peers as fit in a datagram. `requester` is echoed in `ip` (BEP 42).
 */
export function encodeDhtResponse(
  transaction: Uint8Array,
  response: DhtResponse,
  requester: Endpoint,
): Uint8Array {
  const { id, nodes4, nodes6, token, peers = [] } = response
  const encodeWith = (values: readonly Uint8Array[]): Uint8Array =>
    encode({
      ip: endpointBytes(requester),
      r: {
        id,
        nodes: nodes4 && writeNodes(nodes4),
        nodes6: nodes6 && writeNodes(nodes6),
        token,
        values: values.length > 0 ? values : undefined,
      },
      t: transaction,
      v: CLIENT_VERSION,
      y: 'r',
    })
  const bare = encodeWith([])
  if (peers.length === 0) return bare
  const first = endpointBytes(peers[0]!)
  const spaceLeft = MAX_DHT_DATAGRAM_BYTES - bare.length - '6:valuesle'.length
  const fit = Math.max(0, Math.floor(spaceLeft / (first.length + `${first.length}:`.length)))
  return encodeWith(peers.slice(0, fit).map(endpointBytes))
}

const ERROR_MESSAGES = { 203: 'protocol error', 204: 'method unknown' } as const

export function encodeDhtError(transaction: Uint8Array, code: 203 | 204): Uint8Array {
  return encode({ e: [code, ERROR_MESSAGES[code]], t: transaction, v: CLIENT_VERSION, y: 'e' })
}
