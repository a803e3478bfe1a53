// Builds a Publish request from a torrent's metainfo, and formats the response for display.

import { randomBytes } from 'node:crypto'
import type { MessageInitShape } from '@bufbuild/protobuf'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { skepVersion } from '@skep/runtime/version.ts'
import type { Metainfo } from '@skep/wire/bittorrent/metainfo.ts'
import { peerIdPrefix } from '@skep/wire/bittorrent/peer-id.ts'
import { formatCount, formatSize } from '@skep/wire/format.ts'
import type {
  Publication,
  PublishRequestSchema,
  PublishResponse,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { sanitizePublishedName } from '@skep/wire/tracker/published-name.ts'

/**
 * Returns a Publish request. `port` is the seeding client's port, at the address that the request comes from.
 */
export function buildPublishRequest(
  metainfo: Pick<Metainfo, 'name' | 'sizeBytes' | 'pieceLengthBytes' | 'filesCount' | 'private'>,
  infoHash: Uint8Array,
  port: number,
) {
  return {
    infoHash: Uint8Array.from(infoHash),
    name: sanitizePublishedName(metainfo.name),
    sizeBytes: BigInt(metainfo.sizeBytes),
    // A random peer ID suffices: when the seeding client announces, it is matched by address and port.
    peerId: Uint8Array.from(Buffer.concat([Buffer.from(peerIdPrefix(skepVersion())), randomBytes(12)])),
    port,
    pieceLengthBytes: metainfo.pieceLengthBytes,
    filesCount: metainfo.filesCount,
    private: metainfo.private,
  } satisfies MessageInitShape<typeof PublishRequestSchema>
}

type PublishRequestFields = ReturnType<typeof buildPublishRequest>

/** True if the registered metadata matches the request. */
export function matchesPublication(request: PublishRequestFields, registered: Publication): boolean {
  return (
    registered.name === request.name &&
    registered.sizeBytes === request.sizeBytes &&
    registered.pieceLengthBytes === request.pieceLengthBytes &&
    registered.filesCount === request.filesCount &&
    registered.private === request.private
  )
}

/** Formats metadata, such as `3.7 GiB in 2 files, pieces of 256.0 KiB, private`. */
export function formatTorrentMetadata(
  metadata: Pick<Publication, 'sizeBytes' | 'pieceLengthBytes' | 'filesCount' | 'private'>,
) {
  return [
    metadata.filesCount === 0
      ? formatSize(metadata.sizeBytes)
      : `${formatSize(metadata.sizeBytes)} in ${formatCount(metadata.filesCount, 'file')}`,
    ...(metadata.pieceLengthBytes === 0
      ? []
      : [`pieces of ${formatSize(BigInt(metadata.pieceLengthBytes))}`]),
    ...(metadata.private ? ['private'] : []),
  ].join(', ')
}

/** Formats a Publish response: the registered metadata, the swarm's counts and the seeder's address. */
export function formatPublishResult(
  request: PublishRequestFields,
  { publication, known, ...counts }: PublishResponse,
): [summary: string, seeder: string, counts: string] {
  const registered = publication!
  const { seeders, leechers, completed, externalAddress } = counts
  const file = `${sanitizeForTerminal(request.name)}, ${formatTorrentMetadata(request)}`
  const summary = matchesPublication(request, registered)
    ? [
        `${known ? 'Already registered' : 'Registered'}: ${sanitizeForTerminal(registered.name)}`,
        `  ${formatTorrentMetadata(registered)}`,
      ]
    : [
        `Not changed: already registered as ${sanitizeForTerminal(registered.name)}, ${formatTorrentMetadata(registered)}`,
        `  This file has ${file}; to overwrite, use --replace with the cluster's network key`,
      ]
  return [
    summary.join('\n'),
    `  Registered as a seeder at ${externalAddress} port ${request.port}`,
    `  info-hash ${request.infoHash.toHex()}: ${formatCount(seeders, 'seeder')}, ${formatCount(leechers, 'leecher')}, completed ${formatCount(completed, 'time')}`,
  ]
}
