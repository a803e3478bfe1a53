// Names a tracker's swarms after the torrents of the paired agent. A tracker knows only the names that were
// published to it.

import type { TorrentRow } from '@skep/wire/agent/control.ts'

/** A swarm in protobuf JSON. */
export type ListedSwarm = {
  /** Base64. */
  readonly infoHash: string
  readonly seeders: number
  readonly leechers: number
  readonly completed: number
  /** Base64. Set if `infoHash` is the v2 info-hash of a registered hybrid torrent. */
  readonly hybridInfoHashV1?: string
  /** Metadata that a publisher registered with the tracker. Absent if the torrent is unpublished. */
  readonly publication?: { readonly name: string; readonly sizeBytes: string }
}

type KnownTorrent = Pick<TorrentRow, 'infoHash' | 'infoHashV2' | 'name' | 'totalBytes'>

export type NamedSwarm = ListedSwarm & {
  readonly hex: string
  /** Empty if unknown. */
  readonly name: string
  readonly sizeBytes: number | null
  /** 1 or 2 if the swarm is one of the two of a hybrid torrent, and otherwise 0. */
  readonly hybridVersion: number
}

/** Returns the info-hashes under which a tracker sees a torrent: v1 first, and v2 truncated (BEP 52). */
export function swarmHashesOf({ infoHash, infoHashV2 }: KnownTorrent): string[] {
  return [...new Set([infoHash, infoHashV2?.slice(0, 40) ?? infoHash])]
}

export function nameSwarms(swarms: readonly ListedSwarm[], torrents: readonly KnownTorrent[]): NamedSwarm[] {
  const known = new Map(torrents.flatMap((row) => swarmHashesOf(row).map((hex) => [hex, row] as const)))
  return swarms.map((swarm) => {
    const { infoHash, publication, hybridInfoHashV1 } = swarm
    const hex = base64ToHex(infoHash)
    const row = known.get(hex)
    const hashes = row ? swarmHashesOf(row) : []
    const registeredVersion = hybridInfoHashV1
      ? 2
      : Number(swarms.some((other) => other.hybridInfoHashV1 === infoHash))
    return {
      ...swarm,
      hex,
      name: row?.name || (publication?.name ?? ''),
      sizeBytes: row?.totalBytes ?? (publication ? Number(publication.sizeBytes) : null),
      hybridVersion: hashes.length === 2 ? hashes.indexOf(hex) + 1 : registeredVersion,
    }
  })
}

/** True if the tracker's own search finds the swarm. `text` is in lower case. */
export function matchesOnTracker({ infoHash, publication }: ListedSwarm, text: string): boolean {
  return base64ToHex(infoHash).startsWith(text) || (publication?.name ?? '').toLowerCase().includes(text)
}

function base64ToHex(base64: string): string {
  return Array.from(atob(base64), (one) => one.charCodeAt(0).toString(16).padStart(2, '0')).join('')
}

export function hexToBase64(hex: string): string {
  return btoa(String.fromCharCode(...(hex.match(/../g) ?? []).map((byte) => Number.parseInt(byte, 16))))
}
