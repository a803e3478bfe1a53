// The `--json` representation of swarms and peers: flat objects with hexadecimal hashes and numeric sizes.

import type { ListedSwarm, Publication, SwarmPeer } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'

export type SwarmSummary = Pick<ListedSwarm, 'infoHash' | 'seeders' | 'leechers' | 'completed'> & {
  readonly publication?: Publication | undefined
}

/**
 * Returns a swarm's JSON. If no metadata was registered, `name` is null and the other
 * metadata fields are omitted.
 */
export function swarmJson({
  infoHash,
  seeders,
  leechers,
  completed,
  publication: metadata,
}: SwarmSummary): object {
  return {
    infoHash: infoHash.toHex(),
    name: metadata?.name ?? null,
    ...(metadata === undefined
      ? {}
      : {
          sizeBytes: Number(metadata.sizeBytes),
          pieceLengthBytes: metadata.pieceLengthBytes,
          filesCount: metadata.filesCount,
          private: metadata.private,
          ageSeconds: Number(metadata.ageSeconds),
        }),
    seeders,
    leechers,
    completed,
  }
}

export function peerJson(peer: SwarmPeer): object {
  return {
    peerId: peer.peerId.length === 0 ? null : peer.peerId.toHex(),
    client: peer.client || null,
    address: peer.address || null,
    port: peer.port,
    passkeyName: peer.passkeyName || null,
    seeder: peer.seeder,
    leftBytes: peer.leftBytes === undefined ? null : Number(peer.leftBytes),
    downloadedBytes: Number(peer.downloadedBytes),
    uploadedBytes: Number(peer.uploadedBytes),
    amountsOutdated: peer.amountsOutdated,
    announcedSecondsAgo: peer.announcedSecondsAgo ?? null,
  }
}
