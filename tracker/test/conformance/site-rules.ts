// The conformance rules of private sites: the rules of imported passkeys, client lists, own peers and
// presence.

import assert from 'node:assert/strict'
import { until } from '@skep/testing/harness/wait.ts'
import type {
  PasskeyTransferJson,
  ReadTransfersResponseJson,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { discardOpenImport } from './access-rules.ts'
import type { Cell, Rule } from './cell.ts'
import { randomId, WAIT_MS } from './deployment.ts'
import { NO_ENDPOINT } from './swarm-rules.ts'

const REQUIRED = { passkeys: 'PASSKEY_MODE_REQUIRED' }
const SEED_ONLY = /may seed but not download/

let discarded: Promise<void> | undefined

function nameOf({ infoHash }: Cell, user = 'a'): string {
  return user + infoHash.toHex().slice(0, 30)
}

/** Imports or changes a user of the cell at shard 1, which forwards the call. Returns the passkey. */
async function importUser(cell: Cell, fields: object = {}, user = 'a'): Promise<string> {
  const row = { name: nameOf(cell, user), passkey: nameOf(cell, user), ...fields }
  await (discarded ??= discardOpenImport(cell.deployment))
  await cell.deployment.owner.control('ImportPasskeys', { rows: [row] })
  return row.passkey
}

async function assertUploaded(cell: Cell, bytes: number): Promise<void> {
  const found = await cell.deployment.cluster.control('GetPasskey', { name: nameOf(cell) })
  assert.partialDeepStrictEqual(found, { passkey: { uploadedBytes: String(bytes) } })
}

function awaitPeerCount({ deployment, infoHash }: Cell, count: number): Promise<unknown> {
  return until(`${count} peers`, WAIT_MS, async () => (await deployment.peerCount(infoHash)) === count)
}

function peerIdWith(prefix: string): Uint8Array<ArrayBuffer> {
  return Uint8Array.of(...Buffer.from(prefix), ...randomId()).slice(0, 20)
}

export const SITE_RULES: readonly Rule[] = [
  {
    name: 'lets a barred user seed and stop but not download, and credits its bytes',
    settings: REQUIRED,
    async check(cell) {
      const passkey = await importUser(cell, { canDownload: false, maxPeers: 1 })
      await cell.join({ passkey, left: 0 })
      const leecher = await cell.connect({ passkey })
      await leecher.fails('unauthorized', {}, SEED_ONLY)
      await leecher.fails('unauthorized', { event: '', uploaded: 100 }, SEED_ONLY)
      await (await cell.connect({ passkey, port: 0 })).fails('unauthorized', { event: '' }, SEED_ONLY)
      await cell.assertPeerCount(1)
      await assertUploaded(cell, 100)
      assert.deepEqual(
        (await leecher.succeeds('committed', { event: 'stopped', uploaded: 150 })).ports ?? [],
        [],
      )
      await assertUploaded(cell, 150)
    },
  },
  {
    name: 'removes the leechers of a user who is barred, until the bar is lifted',
    settings: REQUIRED,
    async check(cell) {
      const passkey = await importUser(cell)
      const [leecher] = [await cell.join({ passkey }), await cell.join({ passkey })]
      await cell.join({ passkey, left: 0 })
      await importUser(cell, { passkey: '', canDownload: false })
      await leecher.fails('unauthorized', { event: '' }, SEED_ONLY)
      await awaitPeerCount(cell, 1)
      await importUser(cell, { canDownload: true })
      await leecher.succeeds('committed')
      await cell.assertPeerCount(2)
    },
  },
  {
    name: 'sets, lowers and removes the peer limit of an imported passkey',
    settings: REQUIRED,
    async check(cell) {
      const passkey = await importUser(cell, { maxPeers: 2 })
      await (await cell.join({ passkey })).succeeds('committed', { uploaded: 100 })
      await cell.join({ passkey })
      const third = await cell.connect({ passkey })
      await third.fails('unauthorized', { event: '' }, /too many peers/)
      await third.succeeds('committed', { event: 'stopped' })
      await importUser(cell, { maxPeers: 1 })
      if (
        !cell.differs(cell.name === 'WebSocket', 'A connected browser keeps its place under a lowered limit.')
      )
        await awaitPeerCount(cell, 1)
      await importUser(cell, { maxPeers: 0 })
      await third.succeeds('committed', { event: 'started' })
      await assertUploaded(cell, 100)
    },
  },
  {
    name: 'lets a `started` at the peer limit replace a client at another address, three times per hour',
    settings: REQUIRED,
    async check(cell) {
      const passkey = await importUser(cell, { maxPeers: 1 })
      let holder = await cell.join({ passkey })
      const isBrowser = cell.differs(cell.name === 'WebSocket', 'A connected browser is never replaced.')
      for (let i = 0; i < 3 && !isBrowser; i++) {
        const replaced = holder
        holder = await cell.join({ passkey })
        await replaced.fails('unauthorized', { event: '' }, /too many peers/)
      }
      await (await cell.connect({ passkey })).fails('unauthorized', {}, /too many peers/)
      await cell.assertPeerCount(1)
    },
  },
  {
    name: 'enforces the peer limit of each user at a shared address and port',
    settings: REQUIRED,
    async check(cell) {
      if (cell.differs(cell.name === 'WebSocket', NO_ENDPOINT)) return
      const passkey = await importUser(cell, { maxPeers: 1 })
      const proxy = { address: '8.8.8.8', port: 1 }
      const first = await cell.join({ passkey, ...proxy })
      const other = await cell.join({ passkey: await importUser(cell, {}, 'b'), ...proxy })
      await (await cell.connect({ passkey })).fails('unauthorized', { event: '' }, /too many peers/)
      await cell.join({ passkey, ...proxy })
      await other.succeeds('committed')
      await first.fails('unauthorized', { event: '' }, /too many peers/)
      await first.succeeds('committed', { event: 'stopped' })
      await cell.assertPeerCount(1)
    },
  },
  {
    name: 'gives no peers to a client with port 0 if its passkey has a peer limit',
    settings: REQUIRED,
    async check(cell) {
      if (cell.differs(cell.name === 'WebSocket', NO_ENDPOINT)) return
      const unlimited = await importUser(cell, {}, 'b')
      await cell.join({ passkey: unlimited })
      for (const passkey of [unlimited, await importUser(cell, { maxPeers: 1 })]) {
        const client = await cell.connect({ passkey, port: 0 })
        const expected = passkey === unlimited ? [1] : []
        assert.deepEqual((await client.succeeds('committed', { event: 'started' })).ports, expected)
        assert.deepEqual((await client.succeeds('served', { event: '', left: 0 })).ports, expected)
      }
    },
  },
  {
    name: 'keeps the totals of a replaced passkey, and removes its peers',
    settings: REQUIRED,
    async check(cell) {
      const old = await cell.join({ passkey: await importUser(cell) })
      await old.succeeds('committed', { uploaded: 100 })
      const passkey = await importUser(cell, { passkey: nameOf(cell, 'new'), replace: true })
      await old.fails('unauthorized', { uploaded: 100 }, /invalid/)
      await awaitPeerCount(cell, 0)
      await (await cell.join({ passkey })).succeeds('committed', { uploaded: 50 })
      await assertUploaded(cell, 150)
    },
  },
  {
    name: 'rejects a client by its peer ID prefix, except when it stops',
    settings: { allowClients: '-qB,-TR', denyClients: '-TR2' },
    async check(cell) {
      for (const prefix of ['-qB5', '-TR4']) await cell.join({ peerId: peerIdWith(prefix) })
      for (const prefix of ['-TR2', '-qb5']) {
        const client = await cell.connect({ peerId: peerIdWith(prefix) })
        await client.fails('unauthorized', {}, /client is not allowed/)
        await client.succeeds('committed', { event: 'stopped' })
      }
      await cell.assertPeerCount(2)
    },
  },
  {
    name: "hides a user's own peers on request",
    settings: { ...REQUIRED, hideOwnPeers: true },
    async check(cell) {
      const passkey = await importUser(cell)
      const [own, other] = [
        await cell.join({ passkey }),
        await cell.join({ passkey: await importUser(cell, {}, 'b') }),
      ]
      const offers = ['1', '2'].map((id) => ({
        offer_id: id.repeat(20),
        offer: { type: 'offer', sdp: 'v=0' },
      }))
      const { ports } = await (await cell.connect({ passkey })).succeeds('committed', {
        event: 'started',
        offers,
      })
      if (ports !== null) {
        assert.deepEqual(
          [ports, (await own.succeeds('served')).ports, (await other.succeeds('served')).ports],
          [[2], [2], [1, 3]],
        )
        return
      }
      await until('an offer', WAIT_MS, () => other.connection.offers!.length > 0)
      await own.succeeds('served')
      assert.deepEqual(own.connection.offers, [])
    },
  },
  {
    name: 'reports when a session starts, completes and stops',
    settings: { ...REQUIRED, presence: true },
    async check(cell) {
      const { forwarder } = cell.deployment
      let { cursor } = await forwarder.control<{ cursor: string }>('ListSessions', { pageSize: 1 })
      const client = await cell.join({ passkey: await importUser(cell), address: '8.8.8.8' })
      await client.succeeds('committed', { event: 'completed', left: 0 })
      await client.succeeds('committed', { event: 'stopped', left: 999 })
      const lines: PasskeyTransferJson[] = []
      // The peers of earlier rules get lines too.
      await until('three lines', WAIT_MS, async () => {
        const page = await forwarder.control<ReadTransfersResponseJson>('ReadTransfers', {
          cursor,
          presence: true,
        })
        cursor = page.nextCursor!
        return lines.push(...(page.transfers ?? []).filter(({ name }) => name === nameOf(cell))) >= 3
      })
      const endpoint = cell.differs(cell.name === 'WebSocket', NO_ENDPOINT)
        ? {}
        : { address: '8.8.8.8', port: 1 }
      const session = { id: lines[0]?.session?.id, peerId: client.fields.peerId.toBase64(), ...endpoint }
      assert.deepEqual(
        lines.map((line) => [line.event, line.session]),
        [
          ['SESSION_EVENT_STARTED', { ...session, leftBytes: '1' }],
          ['SESSION_EVENT_COMPLETED', session],
          ['SESSION_EVENT_STOPPED', session],
        ],
      )
    },
  },
]
