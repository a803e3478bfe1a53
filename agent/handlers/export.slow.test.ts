// Passkeys stay out of what `export` and `publish` return, unless the user asks for them.

import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { type Encodable, encode } from '@skep/wire/bittorrent/bencode.ts'
import type { AgentClient } from '../commands/connection.ts'
import { readTorrent } from '../session/sources.ts'
import { makeTempDir, startTestAgent } from '../test/fixtures/running-agent.ts'

const PASSKEY = 'Zq7secretkey'
const TRACKER_HOST_PORT = '127.0.0.1:1'
const PUBLIC_TRACKER_URL = `udp://${TRACKER_HOST_PORT}/announce`
const TRACKER_URLS_WITH_PASSKEY = [
  `http://${TRACKER_HOST_PORT}/${PASSKEY}/announce`,
  `http://${TRACKER_HOST_PORT}/announce/${PASSKEY}`,
  `http://${TRACKER_HOST_PORT}/announce.php?pid=${PASSKEY}`,
  `http://me:${PASSKEY}@${TRACKER_HOST_PORT}/announce`,
  `udp://${TRACKER_HOST_PORT}/announce#${PASSKEY}`,
]

/** Adds a paused torrent with these top-level fields, and exports it with and without passkeys. */
async function addAndExport(
  link: AgentClient,
  name: string,
  isPrivate: boolean,
  fields: Record<string, Encodable>,
) {
  const pieces = hash('sha1', 'a', 'buffer')
  const info = { name, length: 1, 'piece length': 16_384, pieces, private: Number(isPrivate) }
  const original = encode({ ...fields, info }).toBase64()
  const source = { kind: 'torrent', torrent: original } as const
  const { infoHash } = await link.request({ command: 'add', source, start: 'paused' })
  const result = await link.request({ command: 'export', torrent: infoHash })
  const read = readTorrent(Uint8Array.fromBase64(result.torrent))
  assert.equal(read.infoHashV1!.toHex(), infoHash)
  assert.doesNotMatch(JSON.stringify(result) + atob(result.torrent), new RegExp(PASSKEY), name)
  const full = await link.request({ command: 'export', torrent: infoHash, passkeys: true })
  assert.deepEqual([full.torrent, full.omittedTrackersCount, full.omittedFields], [original, 0, []])
  return { ...result, original, trackerTiers: read.tiers }
}

test('`export` leaves out every field of a private torrent that can hold a passkey', async (t) => {
  const { client } = await startTestAgent(await makeTempDir(t))
  const result = await addAndExport(client, 'private', true, {
    announce: `http://${PASSKEY}.invalid/announce`,
    'announce-list': [TRACKER_URLS_WITH_PASSKEY, [` ${PUBLIC_TRACKER_URL}`]],
    comment: `https://site.invalid/details?id=1&key=${PASSKEY}`,
    'creation date': 1,
    httpseeds: [TRACKER_URLS_WITH_PASSKEY[0]!],
    'url-list': [TRACKER_URLS_WITH_PASSKEY[0]!],
    'x-user': { key: PASSKEY },
  })
  assert.deepEqual(result.trackerTiers, [])
  assert.equal(result.omittedTrackersCount, 7)
  assert.deepEqual(result.omittedFields, ['comment', 'httpseeds', 'url-list', 'x-user'])
})

test('`export` of a public torrent keeps only the tracker URLs that cannot contain a passkey', async (t) => {
  const { client } = await startTestAgent(await makeTempDir(t))
  for (const [i, url] of TRACKER_URLS_WITH_PASSKEY.entries()) {
    const listed = await addAndExport(client, `listed ${i}`, false, {
      'announce-list': [[url], [PUBLIC_TRACKER_URL]],
      comment: url,
    })
    assert.deepEqual([listed.trackerTiers, listed.omittedTrackersCount], [[[PUBLIC_TRACKER_URL]], 1])
    await addAndExport(client, `ignored ${i}`, false, {
      announce: url,
      'announce-list': [[PUBLIC_TRACKER_URL]],
    })
  }
  const fields = {
    'announce-list': [[PUBLIC_TRACKER_URL]],
    comment: 'Hello',
    'url-list': `http://${TRACKER_HOST_PORT}/files/`,
  }
  const ordinary = await addAndExport(client, 'ordinary', false, fields)
  assert.equal(ordinary.torrent, ordinary.original)
})

test('a torrent added by magnet link cannot be exported before its metadata has arrived', async (t) => {
  const { client } = await startTestAgent(await makeTempDir(t))
  const magnet = `magnet:?xt=urn:btih:${'ab'.repeat(20)}&tr=${encodeURIComponent(TRACKER_URLS_WITH_PASSKEY[0]!)}`
  const { infoHash: torrent } = await client.request({ command: 'add', source: { kind: 'magnet', magnet } })
  await assert.rejects(client.request({ command: 'export', torrent }))
  const details = await client.request({ command: 'show', torrent, parts: ['trackers', 'log'] })
  assert.doesNotMatch(
    JSON.stringify([details, await client.request({ command: 'list' })]),
    new RegExp(PASSKEY),
  )
})

test('the .torrent file and magnet link from `publish` have passkeys only on request, also when republishing', async (t) => {
  const baseDir = await makeTempDir(t)
  const { client } = await startTestAgent(baseDir, {
    trackers: [...TRACKER_URLS_WITH_PASSKEY, PUBLIC_TRACKER_URL],
  })
  assert.doesNotMatch(JSON.stringify(await client.request({ command: 'list' })), new RegExp(PASSKEY))
  const path = join(baseDir, 'files/film')
  await writeFile(path, 'a')
  for (const isPrivate of [false, true])
    for (const passkeys of [false, true, false]) {
      const result = await client.request({
        command: 'publish',
        path,
        private: isPrivate,
        passkeys,
        comment: 'Mine',
      })
      const file = await readFile(result.torrent, 'latin1')
      assert.deepEqual([file.includes(PASSKEY), result.magnet.includes(PASSKEY)], [passkeys, passkeys])
      assert.deepEqual([file.includes(PUBLIC_TRACKER_URL), file.includes('Mine')], [true, true])
      assert.doesNotMatch(result.magnet, /btmh/, '`publish` creates a v1 torrent by default')
      assert.equal(result.omittedTrackersCount, passkeys ? 0 : TRACKER_URLS_WITH_PASSKEY.length)
      const full = await client.request({ command: 'export', torrent: result.infoHash, passkeys: true })
      for (const url of TRACKER_URLS_WITH_PASSKEY) assert.ok(atob(full.torrent).includes(url), url)
    }
})
