// Tests the Publish RPC over each protocol.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { accessListChangeEntry, settingsEntry } from '../../swarm/entries/entry.ts'
import { DENY_LIST } from '../../swarm/table/access.ts'
import { COMMIT_OUTCOME_UNKNOWN, REFUSED } from '../../threads/outcome.ts'
import { twentyBytesFilledWith } from '../http/fixtures/client.ts'
import {
  READ_TOKEN_HEADERS,
  RPC_TRANSPORTS,
  rpcErrorOf,
  setUpService,
  WRITE_TOKEN_HEADERS,
} from './fixtures/service.ts'

for (const variant of Object.keys(RPC_TRANSPORTS)) {
  test(`${variant}: a torrent keeps its first published metadata unless a write token replaces it, and the publisher becomes a seeder`, async (t) => {
    const { publish } = await setUpService(t, variant)
    const first = await publish(1, 'A film')
    assert.equal(first.known, false)
    assert.equal(first.externalAddress, '8.8.8.1')
    assert.deepEqual([first.publication?.name, first.publication?.sizeBytes], ['A film', 2n ** 40n])
    const second = await publish(2, 'Another', READ_TOKEN_HEADERS, twentyBytesFilledWith(1))
    assert.deepEqual([second.known, second.publication?.name, second.seeders], [true, 'A film', 2])
    const third = await publish(3, 'Ein Fílm 😀', WRITE_TOKEN_HEADERS, twentyBytesFilledWith(1))
    assert.deepEqual([third.known, third.publication?.name, third.seeders], [false, 'Ein Fílm 😀', 3])
  })

  test(`${variant}: with port 0, the publisher does not become a seeder`, async (t) => {
    const { client, from } = await setUpService(t, variant)
    const request = { infoHash: twentyBytesFilledWith(1), peerId: twentyBytesFilledWith(2), name: 'A film' }
    const { publication, seeders } = await client.publish(request, { headers: from(1) })
    assert.deepEqual([publication?.name, seeders], ['A film', 0])
  })

  test(`${variant}: rejects unauthorized publishers and reports storage failures`, async (t) => {
    const { replica, publish } = await setUpService(t, variant)
    replica.applyEntry(settingsEntry({ publish: 'token' }))
    assert.match(await rpcErrorOf(publish(1, 'a')), /^Unauthenticated: publishing requires a token/)
    assert.match(
      await rpcErrorOf(publish(1, 'a', READ_TOKEN_HEADERS)),
      /^PermissionDenied: this token is read-only/,
    )
    assert.match(
      await rpcErrorOf(publish(1, 'a', { authorization: 'Bearer x' })),
      /^Unauthenticated: invalid/,
    )
    assert.equal((await publish(1, 'a', WRITE_TOKEN_HEADERS)).known, false)
    replica.applyEntry(settingsEntry({ publish: 'nobody' }))
    assert.match(
      await rpcErrorOf(publish(1, 'b', WRITE_TOKEN_HEADERS)),
      /^PermissionDenied: publishing is disabled/,
    )
    replica.applyEntry(settingsEntry({ publish: 'anyone' }))
    replica.applyEntry(accessListChangeEntry(DENY_LIST, 'add', 0, twentyBytesFilledWith(5)))
    assert.match(await rpcErrorOf(publish(5, 'a')), /^PermissionDenied: unregistered torrent/)
    const bogon = { 'x-forwarded-for': '0.1.2.3' }
    assert.match(await rpcErrorOf(publish(6, 'a', bogon)), /^PermissionDenied: 0.1.2.3 is not a valid/)
    assert.match(
      await rpcErrorOf(publish(6, 'a', { 'x-forwarded-for': '' })),
      /^FailedPrecondition: the proxy/,
    )
    replica.commitResultToReport = REFUSED
    assert.match(await rpcErrorOf(publish(7, 'a')), /^Unavailable: tracker cannot store/)
    replica.commitResultToReport = COMMIT_OUTCOME_UNKNOWN
    assert.match(await rpcErrorOf(publish(7, 'a')), /^DeadlineExceeded: tracker could not/)
  })

  test(`${variant}: rejects empty or overlong names and names with control or bidi characters`, async (t) => {
    const { publish } = await setUpService(t, variant)
    for (const name of ['', 'a\u202eb', 'a\nb', 'a\x7f', '\u2066a', '\u2028', 'é'.repeat(128)])
      assert.match(await rpcErrorOf(publish(1, name)), /^InvalidArgument: name: /, JSON.stringify(name))
    for (const name of ['é'.repeat(127), 'שלום', '👩‍🚀', ' '])
      assert.equal((await publish(1, name, WRITE_TOKEN_HEADERS)).publication?.name, name)
  })
}

test('a publication is proposed again if its slot was frozen before it was applied', async (t) => {
  const { replica, publish } = await setUpService(t, Object.keys(RPC_TRANSPORTS)[0]!)
  replica.publicationsToReportAsMoved = 1
  const { known, publication } = await publish(1, 'A film')
  assert.deepEqual([known, publication?.name], [false, 'A film'])
})
