// Names a tracker's swarms after the torrents of the paired agent. A tracker knows only the names that were
// published to it.

import type { TorrentRow } from '@skep/wire/agent/control.ts'
import type { ListedSwarmJson } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'

/** A response of the Tracker service. It has all fields, except those that the .proto file makes optional. */
export type WithZeroValues<T> = T extends (infer Item)[]
  ? readonly WithZeroValues<Item>[]
  : T extends object
    ? Pick<T, keyof T & OptionalField> & {
        [K in Exclude<keyof T, OptionalField>]: WithZeroValues<NonNullable<T[K]>>
      }
    : T
type OptionalField = 'publication' | 'hybridInfoHashV1' | 'announcedSecondsAgo' | 'leftBytes'
export type ListedSwarm = WithZeroValues<ListedSwarmJson>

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
      sizeBytes: row?.totalBytes ?? (Number(publication?.sizeBytes) || null),
      hybridVersion: hashes.length === 2 ? hashes.indexOf(hex) + 1 : registeredVersion,
    }
  })
}

export function base64ToHex(base64: string): string {
  return Array.from(atob(base64), (one) => one.charCodeAt(0).toString(16).padStart(2, '0')).join('')
}

export function hexToBase64(hex: string): string {
  return btoa(String.fromCharCode(...(hex.match(/../g) ?? []).map((byte) => Number.parseInt(byte, 16))))
}
