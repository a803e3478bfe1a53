// Tests which peers get a short announce interval from a real tracker process.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type AnnounceFields, hashFromNumber, UdpClient } from '@skep/testing/harness/udp-client.ts'
import { announcePath, createTempDir, startServingTracker } from './process.case.ts'

const NO_EVENT = 0
const STOPPED_EVENT = 3

test('a peer that is alone and a leecher without a seeder get a short interval, over UDP and HTTP', async (t) => {
  const tracker = await startServingTracker(t, createTempDir(t))
  const client = await (await UdpClient.open('127.0.0.1', Number(tracker.udp))).connect()
  t.after(() => client.close())
  const isShort = async (port: number, fields: Partial<AnnounceFields> = {}): Promise<boolean> => {
    const peerId = hashFromNumber(port)
    const response = await client.announce({ infoHash: hashFromNumber(1), peerId, port, ...fields })
    assert.ok(response.kind === 'announce')
    return response.intervalSeconds <= 334
  }
  assert.equal(await isShort(1), true, 'the first leecher')
  assert.equal(await isShort(2), true, 'the second leecher')
  assert.equal(await isShort(1, { event: NO_EVENT }), true, 'a refresh')
  assert.equal(await isShort(0), false, 'a client that is not stored')
  assert.equal(await isShort(2, { event: STOPPED_EVENT }), false, 'a leecher that leaves')
  assert.equal(await isShort(3, { left: 0n }), false, 'a seeder with a leecher')
  assert.equal(await isShort(1, { event: NO_EVENT }), false, 'a leecher with a seeder')

  const isShortOverHttp = async (path: string): Promise<boolean> =>
    Number(/10:incompletei\d+e8:intervali(\d+)e/.exec((await tracker.get(path)).text)![1]) <= 334
  assert.equal(await isShortOverHttp(announcePath(7001)), true, 'the first seeder')
  assert.equal(await isShortOverHttp(announcePath(7001).replace('&event=started', '')), true, 'a refresh')
  assert.equal(await isShortOverHttp(announcePath(7002)), false, 'the second seeder')
})
