// Tests the calls that an admin uses during a flood: finding the top clients and denying their networks.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatNetwork, parseNetwork } from '@skep/wire/net/network.ts'
import { AccessList, AccessOperation, Action } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { formatTopTable } from '../../commands/ctl/top.ts'
import { startControlApiFixture } from './fixtures/fixture.ts'

test('Top reports the busiest clients by network', async (t) => {
  const response = await (await startControlApiFixture(t)).root.top({})
  const [{ name, perSecond, action }] = response.networks as [(typeof response.networks)[0]]
  assert.deepEqual([name, perSecond, action], ['192.0.2.0/24', 80, Action.RATE_LIMITED])
  assert.match(
    formatTopTable(response),
    /192\.0\.2\.0\/24 +80 +50\.0 % {2}rate-limited\n\ntorrent.*\nno requests/,
  )
})

test('denied networks are normalized, deduplicated and removable', async (t) => {
  const { root } = await startControlApiFixture(t)
  const bytes = (text: string) => new Uint8Array(parseNetwork(text)!)
  const list = AccessList.NETWORKS
  const [near, far] = [bytes('192.0.2.0/24'), bytes('2001:db8::/32')]
  const operation = AccessOperation.REPLACE
  const change = await root.changeAccess({ list, operation, entries: [near, far, bytes('192.0.2.9/24')] })
  assert.deepEqual([change.active, change.entries], [true, 2])
  await root.changeAccess({ list, operation: AccessOperation.REMOVE, entries: [near] })
  const { entries } = await root.getAccess({ list })
  assert.deepEqual(entries.map(formatNetwork), ['2001:db8::/32'])
})
