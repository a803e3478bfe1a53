// A cluster in this process whose table has something of every kind that a backup holds.

import type { TestContext } from 'node:test'
import { PasskeyMode, TokenRole } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { startControlApiFixture } from '../../admin/control/fixtures/fixture.ts'
import { TestSite } from '../../swarm/accounting/fixtures/site.ts'
import { encodePublicationRecord, PUBLICATION_RECORD } from '../../swarm/table/publications.ts'

/** The torrents 1 to 8 have six peers each. The torrent 9 has only a name and a completion. */
export const LIVE_SWARMS = 8
const IMPORTED_PASSKEY = 'imported-passkey'
/** The first word of the peer ID of one peer in each swarm. */
const QBITTORRENT = Buffer.from('-qB5').readInt32LE()

export function infoHashOf(torrent: number): Uint8Array<ArrayBuffer> {
  return new Uint8Array(20).fill(torrent)
}

export async function startFilledCluster(t: TestContext) {
  const { root, store, port } = await startControlApiFixture(t, { hasPeerDetails: true })
  const site = new TestSite(store)
  await root.changeSettings({ passkeys: PasskeyMode.OPTIONAL, presence: true })
  await root.importPasskeys({ rows: [{ name: 'bob', passkey: IMPORTED_PASSKEY }] })
  await root.addKey({ name: 'agent' })
  await root.addToken({ name: 'ci', role: TokenRole.READER })
  await root.changeHybridPairs({ pairs: [{ infoHashV1: infoHashOf(1), infoHashV2: infoHashOf(2) }] })
  for (let torrent = 1; torrent <= LIVE_SWARMS + 1; torrent++) {
    const metadata = {
      name: `torrent ${torrent}`,
      sizeBytes: 1n,
      pieceLengthBytes: 1,
      filesCount: 1,
      private: false,
      hadWriteToken: false,
    }
    const record = encodePublicationRecord(infoHashOf(torrent), metadata)
    site.applier.tableWriter.applyPublication(PUBLICATION_RECORD.over(record))
    site.announce(
      { torrent, user: null, peerId: QBITTORRENT },
      { event: 'started' },
      { event: 'completed', left: 0 },
    )
    if (torrent > LIVE_SWARMS) site.announce({ torrent, user: null, peerId: QBITTORRENT, event: 'stopped' })
    else
      for (const [i, [user, address]] of OTHER_PEERS.entries())
        site.announce({ torrent, user, address, peerId: i + 1 }, { event: 'started' }, { up: 5, down: 1 })
  }
  // The peers are older than the shortest possible lifetime, and younger than their interval.
  site.advanceSeconds(600)
  return { root, site, port }
}

const OTHER_PEERS = [
  [null, '10.0.0.1'],
  [null, '2001:4860::1'],
  ['ada', '9.0.0.1'],
  ['bob', '9.0.0.2'],
  ['bob', '9.0.0.3'],
] as const
