// Tests that Merkle leaf hashes identify the peer that sent a bad block before the piece is complete. Also
// tests the upgrade of hybrid torrent connections to v2.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { swarmHashes } from '@skep/wire/bittorrent/metainfo.ts'
import { decodeHandshake, encodeHandshake, HANDSHAKE_BYTES } from '@skep/wire/bittorrent/peer-wire.ts'
import { Disk } from '../storage/io/disk.ts'
import { makeTorrent } from '../create/create.ts'
import { openPeers, type Peers } from './peer-manager.ts'

const PIECE_BYTES = 4 * 1024 * 1024

async function agent(t: TestContext): Promise<Peers> {
  const disk = new Disk({ memoryBytes: 16 * 1024 * 1024 })
  const peers = await openPeers({ disk, listenHost: '127.0.0.1', listenPort: 0 })
  t.after(async () => {
    await peers.stop()
    await disk.close()
  })
  return peers
}

for (const version of ['v2', 'hybrid'] as const)
  test(`bans the sender of a corrupt block (${version})`, async (t) => {
    const home = mkdtempSync(join(tmpdir(), 'skep-hashes-'))
    const place = (name: string): string => join(home, name)
    for (const name of ['honest', 'liar', 'leecher']) mkdirSync(place(name))
    const [honest, liar, leecher] = [await agent(t), await agent(t), await agent(t)]
    t.after(() => rmSync(home, { recursive: true, force: true }))
    const data = randomBytes(PIECE_BYTES - 5)
    writeFileSync(place('honest/file'), data)
    writeFileSync(place('liar/file'), randomBytes(data.length))
    const path = place('honest/file')
    const made = await makeTorrent({
      path,
      version,
      hashing: honest.disk.hashing,
      pieceLengthBytes: PIECE_BYTES,
    })
    assert(made.ok)
    const { metainfo } = made
    const { pieceLayers } = metainfo
    const common = { infoHashes: swarmHashes(metainfo), contents: metainfo, pieceLayers }
    for (const [peers, name] of [[honest, 'honest'] as const, [liar, 'liar'] as const])
      await peers.open({
        ...common,
        folder: place(name),
        published: true,
        hashedSinceMs: Date.now() + 1000,
        on: { complete: () => {} },
      })

    const complete = Promise.withResolvers<void>()
    const run = await leecher.open({
      ...common,
      folder: place('leecher'),
      on: { complete: complete.resolve },
    })
    // Limit the rate, so that the leaf hashes arrive before the piece is downloaded again.
    run.limit({ down: 4 * PIECE_BYTES, up: null })
    const heard: string[] = []
    const hear = run.hear.bind(run)
    run.hear = (event) => {
      heard.push(event.kind)
      hear(event)
    }
    const seeders = [honest, liar].map(({ port }) => ({ address: '127.0.0.1', port }))
    run.found('manual', seeders)
    await complete.promise
    assert(readFileSync(place('leecher/file')).equals(data))
    // Either peer can be asked first. Hashes from the malicious peer fail their proof.
    assert(heard.includes('right-sums') || heard.includes('bad-hashes'), 'block hashes were requested')
    assert.equal(run.torrent.counts.banned, 1)
  })

test('responds with the v2 info-hash to a v1 handshake for a hybrid torrent that offers v2', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'skep-hashes-'))
  const peers = await agent(t)
  t.after(() => rmSync(folder, { recursive: true, force: true }))
  writeFileSync(join(folder, 'file'), 'a')
  const made = await makeTorrent({
    path: join(folder, 'file'),
    version: 'hybrid',
    hashing: peers.disk.hashing,
  })
  assert(made.ok)
  const infoHashes = swarmHashes(made.metainfo)
  await peers.open({ infoHashes, contents: made.metainfo, folder, published: true, on: { complete() {} } })
  for (const v2 of [false, true]) {
    const socket = connect(peers.port, '127.0.0.1')
    const flags = { dht: false, fast: false, extended: false, v2 }
    socket.write(encodeHandshake({ infoHash: infoHashes[0]!, peerId: randomBytes(20), ...flags }))
    const [bytes] = await once(socket, 'data')
    socket.destroy()
    const answered = decodeHandshake(bytes.subarray(0, HANDSHAKE_BYTES))!.infoHash
    assert.equal(Buffer.compare(answered, infoHashes[Number(v2)]!), 0)
  }
})
