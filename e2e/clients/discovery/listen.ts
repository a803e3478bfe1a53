// Tests `skep multicast --listen` over IPv4 and IPv6. One instance uses the cluster's multicast groups. The
// other uses a group that responds only to discovery, and must switch to unicast while the client waits.

import { createSocket } from 'node:dgram'
import { join } from 'node:path'
import { type Host, HUB_IPV4_ADDRESS } from '@skep/testing/harness/network.ts'
import { runSkep } from '@skep/testing/harness/skep.ts'
import { encodeDiscovered } from '@skep/wire/tracker/discovery.ts'
import { startListening } from './cluster.ts'

const DISCOVERY_ONLY_GROUP = '239.255.255.1'
const WRONG_GROUP_FLAGS = ['--group', `${DISCOVERY_ONLY_GROUP}:9`, '--group6', '[ff15::9]:9']

export async function testListenMode(host: Host, replica: Host, folder: string): Promise<void> {
  const announceList = [
    [`udp://${replica.address4}:6969/announce`, `udp://[${replica.address6}]:6969/announce`],
  ]
  const found = { announceList, cluster: '0'.repeat(32), leader: 'r0', leaderId: 1, members: [] }
  const responder = createSocket('udp4', (query, { port, address }) =>
    responder.send(encodeDiscovered(query.readUInt32BE(8), found), port, address),
  )
  responder.bind(9, () => responder.addMembership(DISCOVERY_ONLY_GROUP, HUB_IPV4_ADDRESS))
  const both = await startListening(host, join(folder, 'listen.log'), '127.0.0.1:6969,[::1]:6969')
  const unicast = await startListening(
    host,
    join(folder, 'listen-unicast.log'),
    '127.0.0.1:6970,[::1]:6970',
    ...WRONG_GROUP_FLAGS,
  )
  try {
    // UDP responses list only peers of the same address family, so test each family separately.
    await Promise.all(
      ['127.0.0.1', '[::1]'].map((at) => announceToUrls(host, `udp://${at}:6969`, `udp://${at}:6970`)),
    )
  } finally {
    responder.close()
    await Promise.all([both.stop(), unicast.stop()])
  }
}

/** Announces one peer per URL. Each must be returned to the other. */
const announceToUrls = (host: Host, ...urls: readonly string[]): Promise<string> =>
  runSkep(['announce', '--timeout', '30', ...urls], { commandPrefix: host.enter })
