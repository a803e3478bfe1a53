// Magnet links (BEP 9, 52, 53): a torrent by its hashes, with what helps to find it: a name, trackers, peers,
// servers that have the files, and which of them are wanted. Refuses: a link without a hash of a torrent, one
// with two torrents in it, and more than a limit of anything.

import { quote } from './bencode.ts'
import { parseIPv6 } from './ip.ts'

export type Magnet = {
  /** 20 bytes; null: of version 2 only. */
  readonly infoHashV1: Uint8Array | null
  /** 32 bytes; null: of version 1 only. */
  readonly infoHashV2: Uint8Array | null
  /** Empty: not said. Anybody's text. */
  readonly name: string
  /** Null: not said. */
  readonly sizeBytes: number | null
  /** Announce URLs, in their order. */
  readonly trackers: readonly string[]
  /** `x.pe`: an address without brackets, or a host's name. */
  readonly peers: readonly { readonly address: string; readonly port: number }[]
  /** `ws` (BEP 19). */
  readonly webSeeds: readonly string[]
  /** `xs` (exact source): URLs of the .torrent file. */
  readonly exactSources: readonly string[]
  /** `so` (BEP 53): places of files, first and last of each run; null: all are wanted. */
  readonly files: readonly (readonly [first: number, last: number])[] | null
}

export type ReadMagnet =
  | { readonly ok: true; readonly magnet: Magnet }
  | { readonly ok: false; readonly reason: string }

/** Characters of a link that is read. */
const LINK_MOST = 64 * 1024
/** Of each sort: trackers, peers, web seeds, runs of files. */
const ENTRIES_MOST = 256
const PORT_MOST = 65_535
const NOTHING = {
  name: '',
  sizeBytes: null,
  trackers: [],
  peers: [],
  webSeeds: [],
  exactSources: [],
  files: null,
}
const XT_FORMATS = 'urn:btih: with 40 hex or 32 base32 characters, or urn:btmh:1220 with 64 hex characters'

const MAX_DISPLAY_NAME = 1024

/** A torrent's name as links and lists carry it: at most 1,024 characters. */
export const displayName = (name: string): string => name.slice(0, MAX_DISPLAY_NAME).toWellFormed()

/** What is not said is left out. */
export function magnetLink(magnet: Pick<Magnet, 'infoHashV1' | 'infoHashV2'> & Partial<Magnet>): string {
  const { infoHashV1, infoHashV2, name, sizeBytes, trackers, peers, webSeeds, exactSources, files } = {
    ...NOTHING,
    ...magnet,
  }
  const members = [
    ...(infoHashV1 === null ? [] : [`xt=urn:btih:${infoHashV1.toHex()}`]),
    // A multihash: SHA-256, 32 bytes.
    ...(infoHashV2 === null ? [] : [`xt=urn:btmh:1220${infoHashV2.toHex()}`]),
    ...(name === '' ? [] : [`dn=${encodeURIComponent(displayName(name))}`]),
    ...(sizeBytes === null ? [] : [`xl=${sizeBytes}`]),
    ...trackers.map((url) => `tr=${encodeURIComponent(url.toWellFormed())}`),
    ...webSeeds.map((url) => `ws=${encodeURIComponent(url.toWellFormed())}`),
    ...exactSources.map((url) => `xs=${encodeURIComponent(url.toWellFormed())}`),
    ...peers.map(({ address, port }) => {
      const host = address.includes(':') ? `[${address}]` : encodeURIComponent(address.toWellFormed())
      return `x.pe=${host}:${port}`
    }),
    ...(files === null
      ? []
      : [`so=${files.map(([first, last]) => (first === last ? first : `${first}-${last}`)).join(',')}`]),
  ]
  return `magnet:?${members.join('&')}`
}

/** Never throws, whatever the text is. */
export function readMagnet(link: string): ReadMagnet {
  const refuse = (reason: string): ReadMagnet => ({ ok: false, reason })
  if (link.length > LINK_MOST)
    return refuse(`the link has ${link.length} characters; the limit is ${LINK_MOST}`)
  if (!/^magnet:\?/i.test(link)) return refuse('the link does not start with "magnet:?"')
  // As web pages have it in their text.
  const query = link.slice('magnet:?'.length).replaceAll('&amp;', '&')
  const topics = valuesOf(new URLSearchParams(query), 'xt')
  const hashes = topics.map(hashOf).filter((hash) => hash !== null)
  const [first, second] = [20, 32].map((length) => hashes.filter((hash) => hash.length === length))
  if (hashes.length === 0)
    return refuse(`"xt" is ${topics.length === 0 ? 'missing' : quote(topics[0]!)}; expected ${XT_FORMATS}`)
  if ([first!, second!].some(([one, ...more]) => more.some((hash) => hash.toHex() !== one!.toHex())))
    return refuse('the "xt" parameters name different torrents; use one link for each')
  return {
    ok: true,
    magnet: { infoHashV1: first![0] ?? null, infoHashV2: second![0] ?? null, ...besides(query) },
  }
}

function besides(query: string): Omit<Magnet, 'infoHashV1' | 'infoHashV2'> {
  // A plus stands for a space in a name, and for itself in a URL.
  const [words, urls] = [new URLSearchParams(query), new URLSearchParams(query.replaceAll('+', '%2B'))]
  const size = words.get('xl') ?? ''
  const wanted = words.get('so')
  const distinct = (key: string): string[] =>
    [...new Set(valuesOf(urls, key))].filter((url) => url !== '').slice(0, ENTRIES_MOST)
  return {
    name: words.get('dn') ?? '',
    sizeBytes: /^\d{1,15}$/.test(size) ? Number(size) : null,
    trackers: distinct('tr'),
    peers: peersOf(distinct('x.pe')),
    webSeeds: distinct('ws'),
    exactSources: distinct('xs'),
    files: wanted === null ? null : runsOf(wanted),
  }
}

/** Of a key that may come several times, numbered or not: `tr`, `tr.1`. */
const valuesOf = (members: URLSearchParams, key: string): string[] =>
  [...members].filter(([name]) => name.replace(/\.\d+$/, '').toLowerCase() === key).map(([, value]) => value)

/** 20 or 32 bytes; null: of something else than a torrent, or wrong. */
function hashOf(topic: string): Uint8Array | null {
  const [, kind, hash] = /^urn:(btih|btmh):(\w+)$/i.exec(topic) ?? []
  if (kind === undefined) return null
  if (kind.toLowerCase() === 'btmh')
    return /^1220[0-9a-f]{64}$/i.test(hash!) ? Uint8Array.fromHex(hash!.slice(4)) : null
  if (/^[0-9a-f]{40}$/i.test(hash!)) return Uint8Array.fromHex(hash!)
  return /^[a-z2-7]{32}$/i.test(hash!) ? Uint8Array.fromHex(hexOfBase32(hash!)) : null
}

/** 40 hexadecimal digits of an info_hash in 32 characters (RFC 4648), as older links have it. */
export function hexOfBase32(text: string): string {
  let bits = 0n
  for (const letter of text.toLowerCase())
    bits = (bits << 5n) | BigInt('abcdefghijklmnopqrstuvwxyz234567'.indexOf(letter))
  return bits.toString(16).padStart(40, '0')
}

/** Each once, however its port is written. */
const peersOf = (texts: readonly string[]): Magnet['peers'] => [
  ...new Map(
    texts
      .map(peerOf)
      .filter((peer) => peer !== null)
      .map((peer) => [`${peer.address} ${peer.port}`, peer]),
  ).values(),
]

function peerOf(text: string): { address: string; port: number } | null {
  const [, inner, plain, digits] = /^(?:\[([0-9a-f:.]+)\]|([^\s:/[\]]+)):(\d{1,5})$/i.exec(text) ?? []
  const port = Number(digits)
  if (digits === undefined || port === 0 || port > PORT_MOST) return null
  if (inner !== undefined && parseIPv6(inner) === null) return null
  return { address: (inner ?? plain)!, port }
}

/** What is no number or run is left out; nothing left: all are wanted. */
function runsOf(text: string): Magnet['files'] {
  const runs = text
    .split(',')
    .slice(0, ENTRIES_MOST)
    .map((run) => /^(\d{1,9})(?:-(\d{1,9}))?$/.exec(run))
    .filter((run) => run !== null)
    .map(([, first, last]) => [Number(first), Number(last ?? first)] as const)
    .filter(([first, last]) => first <= last)
  return runs.length === 0 ? null : runs
}
