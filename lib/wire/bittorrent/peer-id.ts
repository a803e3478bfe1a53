// Peer IDs (BEP 20): the client prefix of Skep's own, and the client names in those of others.

/**
 * Returns the first 8 bytes of a peer ID in Azureus style (BEP 20): `-KP0400-` for version 0.4.0. Major,
 * minor and patch take one character each: 0 to 9, then A to Z for 10 to 35. Larger numbers become Z.
 */
export function peerIdPrefix(version: string): string {
  const numbers = version.split('.')
  const digit = (position: number): string =>
    Math.min(35, Number.parseInt(numbers[position] ?? '', 10) || 0).toString(36)
  return `-KP${digit(0)}${digit(1)}${digit(2)}0-`.toUpperCase()
}

/** The first 8 bytes of the peer IDs of Skep's load generators. */
export const LOAD_TEST_PEER_ID_PREFIX = '-SK0100-'

/** Client names by the two letters of an Azureus-style peer ID. */
const CLIENT_NAMES: Readonly<Record<string, string>> = {
  AZ: 'Vuze',
  BC: 'BitComet',
  BI: 'BiglyBT',
  BT: 'BitTorrent',
  DE: 'Deluge',
  FD: 'Free Download Manager',
  FW: 'FrostWire',
  GT: 'anacrolix/torrent',
  KP: 'Skep',
  KT: 'KTorrent',
  LT: 'libtorrent',
  lt: 'rTorrent (libTorrent)',
  PI: 'PicoTorrent',
  PM: 'P2P Media Loader',
  qB: 'qBittorrent',
  rQ: 'rqbit',
  // The load generators. libtorrent's table has this code as "spark".
  SK: 'Skep',
  TR: 'Transmission',
  UM: 'µTorrent Mac',
  UT: 'µTorrent',
  UW: 'µTorrent Web',
  WD: 'WebTorrent Desktop',
  WW: 'WebTorrent',
  XL: 'Xunlei',
}

/** The names of the known clients by the first three characters of their peer IDs. */
export const CLIENT_NAMES_BY_PREFIX: Readonly<Record<string, string>> = {
  ...Object.fromEntries(Object.entries(CLIENT_NAMES).map(([code, name]) => [`-${code}`, name])),
  'A2-': 'aria2',
}

/**
 * Returns the client name and version in a peer ID: `-qB5140-` becomes `qBittorrent 5.1.4`. Another format
 * with a dash yields its prefix. A random ID, as from Trystero or p2pt, yields `unknown`. `peerId` has one
 * character per byte.
 */
export function clientNameOf(peerId: string): string {
  if (peerId.startsWith(LOAD_TEST_PEER_ID_PREFIX)) return 'Skep load generator'
  // This version, of which PeerTube has a fork, uses WebTorrent's code.
  if (peerId.startsWith('-WW0006-')) return `${CLIENT_NAMES.PM} 0.6`
  const aria2 = /^A2-(\d+)-(\d+)-(\d+)-/.exec(peerId)
  if (aria2 !== null) return `aria2 ${aria2.slice(1).join('.')}`
  const [, code, digits = ''] = /^-([A-Za-z~]{2})([0-9A-Za-z]{4})-/.exec(peerId) ?? []
  if (code === undefined) return /^[\w.-]{2,7}-/.exec(peerId)?.[0] ?? 'unknown'
  return `${CLIENT_NAMES[code] ?? code} ${versionOf(code, digits)}`
}

function versionOf(code: string, digits: string): string {
  // Transmission before 4.0 has two digits for the minor version, and the web clients have two for each part.
  if (code === 'TR' && digits < '4') return `${digits[0]}.${digits.slice(1, 3)}`
  if (code === 'WW' || code === 'WD' || code === 'PM')
    return [digits.slice(0, 2), digits.slice(2)].map((part) => part.replace(/^0/, '')).join('.')
  return [...digits.slice(0, 3)].map((digit) => Number.parseInt(digit, 36)).join('.')
}

/** Returns a printable peer ID unchanged. Otherwise returns its client prefix, and the other bytes in hex. */
export function formatPeerId(peerId: string): string {
  const [prefix = ''] = /^[\x21-\x7e]*$|^-[\w~]{6}-|^A2(-\d+){3}-/.exec(peerId) ?? []
  return (
    prefix +
    Array.from(peerId.slice(prefix.length), (byte) => byte.charCodeAt(0).toString(16).padStart(2, '0')).join(
      '',
    )
  )
}
