// What a .torrent says, as the typed service takes it, and what stands afterwards, in sentences.
// Refuses: to read files and to ask.

import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import type { MessageInitShape } from '@bufbuild/protobuf'
import { harmless } from '@skep/cli/screen.ts'
import type { Metainfo } from '@skep/wire/metainfo.ts'
import { peerIdPrefix } from '@skep/wire/peer-id.ts'
import type {
  Publication,
  PublishRequestSchema,
  PublishResponse,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { publishedName } from '@skep/wire/published-name.ts'
import { counted, size } from '@skep/wire/words.ts'
import { hex } from './swarm.ts'

const VERSION: string = JSON.parse(
  readFileSync(new URL('../../package.json', import.meta.url), 'utf8'),
).version

/** `port`: of the client that seeds it, at the address that the call comes from. */
export const publishRequest = (
  metainfo: Pick<Metainfo, 'name' | 'sizeBytes' | 'pieceLengthBytes' | 'filesCount' | 'private'>,
  infoHash: Uint8Array,
  port: number,
) =>
  ({
    infoHash: Uint8Array.from(infoHash),
    name: publishedName(metainfo.name),
    sizeBytes: BigInt(metainfo.sizeBytes),
    // That client announces itself, too, and is known again by address and port.
    peerId: Uint8Array.from(Buffer.concat([Buffer.from(peerIdPrefix(VERSION)), randomBytes(12)])),
    port,
    pieceLengthBytes: metainfo.pieceLengthBytes,
    filesCount: metainfo.filesCount,
    private: metainfo.private,
  }) satisfies MessageInitShape<typeof PublishRequestSchema>

type Said = ReturnType<typeof publishRequest>

/** Do the facts that stand say the same as the file? */
export const agrees = (said: Said, stands: Publication): boolean =>
  stands.name === said.name &&
  stands.sizeBytes === said.sizeBytes &&
  stands.pieceLengthBytes === said.pieceLengthBytes &&
  stands.filesCount === said.filesCount &&
  stands.private === said.private

/** `3.7 GiB in 2 files, pieces of 256.0 KiB, private`. */
export const factsOf = (
  facts: Pick<Publication, 'sizeBytes' | 'pieceLengthBytes' | 'filesCount' | 'private'>,
) =>
  [
    facts.filesCount === 0
      ? size(facts.sizeBytes)
      : `${size(facts.sizeBytes)} in ${counted(facts.filesCount, 'file')}`,
    ...(facts.pieceLengthBytes === 0 ? [] : [`pieces of ${size(BigInt(facts.pieceLengthBytes))}`]),
    ...(facts.private ? ['private'] : []),
  ].join(', ')

/** For people, what stands at the tracker now: what it is, then how its swarm is. */
export function publishedText(
  said: Said,
  { publication, known, ...counts }: PublishResponse,
): { readonly what: string; readonly swarm: string; readonly seeder: string } {
  const stands = publication!
  const { seeders, leechers, completed, externalAddress } = counts
  const file = `${harmless(said.name)}, ${factsOf(said)}`
  const what = agrees(said, stands)
    ? [`${known ? 'Published already' : 'Published'}: ${harmless(stands.name)}`, `  ${factsOf(stands)}`]
    : [
        `Not changed: somebody else has published it as ${harmless(stands.name)}, ${factsOf(stands)}`,
        `  The file says ${file}; --replace changes it, with the network key of the cluster`,
      ]
  return {
    what: what.join('\n'),
    swarm: `  info-hash ${hex(said.infoHash)}: ${counted(seeders, 'seeder')}, ${counted(leechers, 'leecher')}, completed ${counted(completed, 'time')}`,
    seeder: `  You seed it at ${externalAddress} port ${said.port}`,
  }
}
