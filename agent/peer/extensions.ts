// Sends extension protocol messages (BEP 10): the extended handshake, and metadata for peers that have only a
// magnet link (BEP 9). Metadata requests are rejected if a peer asks too often.

import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import {
  EXTENDED_MESSAGE_ID,
  encodeExtendedHandshake,
  encodeMetadata,
  METADATA_PART_BYTES,
} from '@skep/wire/bittorrent/extensions.ts'
import { MESSAGE } from '@skep/wire/bittorrent/peer-wire.ts'
import type { Network } from '../network/network.ts'
import { isSourceAllowed } from '../torrent/state/private-sources.ts'
import type { PeerConnection } from './peer-connection.ts'
import { MAX_QUEUED_REQUESTS } from './upload-queue.ts'

/** This agent's identity, the same for all peers. */
export type LocalIdentity = {
  /** The agent's 20-byte peer ID. */
  readonly peerId: Uint8Array
  /** Client name and version. */
  readonly clientVersion: string
  /** User-assigned agent name, or empty. */
  readonly agentName: string
  /** Listen port, or 0 if the agent is not listening. */
  listenPort: number
  /** True if the agent uses uTP, which hole punching needs. */
  hasUtp: boolean
  /** Translates the listen port for peers beyond the router. */
  readonly network: Pick<Network, 'announcedPort'>
}

/**
 * Sends the extended handshake, initially or after a change. `contents` is null while the metadata is
 * unknown. `uploadOnly` is defined in BEP 21.
 */
export function sendExtendedHandshake(
  to: PeerConnection,
  { clientVersion, agentName, listenPort, hasUtp, network }: LocalIdentity,
  contents: Contents | null,
  uploadOnly: boolean,
  isUnlisted: boolean,
): void {
  if (!to.remoteHandshake.extended) return
  // PEX is disabled for unlisted and private torrents. So is hole punching, which also introduces peers.
  const allowsPex = isSourceAllowed('pex', isUnlisted)
  const body = encodeExtendedHandshake({
    client: clientVersion,
    name: agentName,
    port: network.announcedPort(listenPort, to.transport.address),
    uploadOnly,
    metadata: EXTENDED_MESSAGE_ID.metadata,
    pex: allowsPex ? EXTENDED_MESSAGE_ID.pex : 0,
    holePunch: allowsPex && hasUtp ? EXTENDED_MESSAGE_ID.holePunch : 0,
    maxRequests: MAX_QUEUED_REQUESTS,
    yourAddress: to.transport.address,
    metadataBytes: contents?.infoBytes.length ?? 0,
  })
  to.sendMessageWithPayload(MESSAGE.extended, body)
}

/** Maximum number of times that a peer may download the whole metadata over one connection. */
const MAX_METADATA_COPIES_PER_PEER = 2

/** Responds to a metadata request. Pieces are queued, because anacrolix requests all of them at once. */
export function sendMetadataPiece(to: PeerConnection, { infoBytes }: Contents, part: number): void {
  const number = to.extendedHandshake?.metadata ?? 0
  if (number === 0) return
  const totalBytes = infoBytes.length
  const parts = Math.ceil(totalBytes / METADATA_PART_BYTES)
  const bytes = infoBytes.subarray(part * METADATA_PART_BYTES, (part + 1) * METADATA_PART_BYTES)
  if (part < parts && ++to.metadataRequestCount <= MAX_METADATA_COPIES_PER_PEER * parts)
    to.queueExtensionMessage(() => encodeMetadata(number, { kind: 'data', part, totalBytes, bytes }))
  else to.sendMessageWithPayload(MESSAGE.extended, encodeMetadata(number, { kind: 'reject', part }))
}
