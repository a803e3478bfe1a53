// Tests what the clients of a private site get for a torrent that is newer than a restored allow list.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { Code } from '@connectrpc/connect'
import { withTimeout } from '@skep/testing/harness/wait.ts'
import { MAX_INFO_HASHES_PER_ENTRY } from '../swarm/table/access.ts'
import { PROTOCOLS } from './conformance/protocols.ts'
import { TestDeployment, WAIT_MS } from './fixtures/shard-counts.ts'

const TEMPORARY = /^tracker is waiting for its list of torrents after a restore/
const PERMANENT = /^unregistered torrent$/
const WARNING = /the allow list is from before a restore.* 24 hours/

test('after a restore, an unlisted torrent fails temporarily until the allow list is replaced', async (t) => {
  const old = await TestDeployment.start(t, 1)
  const [listed, denied] = ['ab'.repeat(20), 'cd'.repeat(20)]
  const passkey = await old.addPasskey('ada')
  const restoreFrom = join(old.folder, 'backup.skep')
  await old.succeeds(`access allow add ${listed}`)
  await old.succeeds(`access deny add ${denied}`)
  await old.succeeds(`snapshot save ${restoreFrom} --with-credentials`)
  await old.cluster.killAll()

  const d = await TestDeployment.start(t, 2, { restoreFrom, flags: ['--trusted-proxies=127.0.0.1'] })
  const newer = await d.newTorrents()
  const assertFailures = async (torrents: readonly string[], expected: RegExp): Promise<void> => {
    for (const [name, { open, forms, label }] of Object.entries(PROTOCOLS))
      for (const hex of torrents) {
        const infoHash = Uint8Array.fromHex(hex)
        // Multicast is not forwarded. The other protocols are, for the torrent of shard 1.
        const replica =
          d.cluster.replicas[label === 'multicast' ? (await d.cluster.locate(infoHash)).shard : 0]!
        const connection = await open(replica, { address: '8.8.8.8', passkey, form: forms[0]! })
        const fields = { infoHash, peerId: infoHash, port: 1, left: 0, uploaded: 0, key: 0 }
        const announce = connection.announce({ ...fields, event: 'started' })
        const response = await withTimeout(name, WAIT_MS, announce).finally(() => connection.close())
        assert.ok('failure' in response, name)
        assert.match(response.failure, expected, name)
        if (expected === TEMPORARY)
          assert.equal(response.code, label === 'http' ? 503 : label === 'rpc' ? Code.Unavailable : undefined)
      }
  }
  const warningsOfShards = () =>
    Promise.all(d.cluster.replicas.map(async (each) => (await d.clientOf(each).status({})).warnings.join()))

  await assertFailures(newer, TEMPORARY)
  await assertFailures([denied], PERMANENT)
  await d.announce({ infoHash: listed, passkey })
  for (const warnings of await warningsOfShards()) assert.match(warnings, WARNING)

  // An addition does not say that the list is complete.
  await d.succeeds(`access allow add ${'ef'.repeat(20)}`)
  await assertFailures(newer, TEMPORARY)

  // A list of this length takes several log entries.
  const file = join(d.folder, 'list.txt')
  writeFileSync(
    file,
    randomBytes(20 * MAX_INFO_HASHES_PER_ENTRY)
      .toHex()
      .replace(/.{40}/g, '$&\n') + listed,
  )
  await d.succeeds(`access allow replace ${file}`)
  await assertFailures(newer, PERMANENT)
  for (const warnings of await warningsOfShards()) assert.doesNotMatch(warnings, WARNING)
})
