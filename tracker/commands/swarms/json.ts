// The `--json` representation of swarms and peers: flat objects with hexadecimal hashes and numeric sizes.

import type { ListedSwarm, Publication, SwarmPeer } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'

export const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')

type Listed = Pick<ListedSwarm, 'infoHash' | 'seeders' | 'leechers' | 'completed'> & {
  readonly publication?: Publication | undefined
}

/** If the torrent has not been published, `name` is null and the other metadata fields are omitted. */
export const swarmJson = ({
  infoHash,
  seeders,
  leechers,
  completed,
  publication: metadata,
}: Listed): object => ({
  infoHash: hex(infoHash),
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
})

export const peerJson = (peer: SwarmPeer): object => ({
  peerId: peer.peerId.length === 0 ? null : hex(peer.peerId),
  address: peer.address || null,
  port: peer.port,
  seeder: peer.seeder,
  leftBytes: Number(peer.leftBytes),
  downloadedBytes: Number(peer.downloadedBytes),
  uploadedBytes: Number(peer.uploadedBytes),
})
