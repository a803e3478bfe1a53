// Tests `skep multicast --listen` over IPv4 and IPv6. One instance uses the cluster's multicast groups. The
// other cannot reach them and must find the replicas by DNS-SD while the client waits.

import { join } from 'node:path'
import type { Host } from '@skep/testing/harness/network.ts'
import { runSkep } from '@skep/testing/harness/skep.ts'
import { startListening } from './cluster.ts'

const WRONG_GROUP_FLAGS = ['--group', '239.255.255.1:9', '--group6', '[ff15::9]:9']

export async function testListenMode(host: Host, folder: string): Promise<void> {
  const both = await startListening(host, join(folder, 'listen.log'), '127.0.0.1:6969,[::1]:6969')
  const dnsSdOnly = await startListening(
    host,
    join(folder, 'listen-deaf.log'),
    '127.0.0.1:6970,[::1]:6970',
    ...WRONG_GROUP_FLAGS,
  )
  try {
    // UDP responses list only peers of the same address family, so test each family separately.
    await Promise.all(
      ['127.0.0.1', '[::1]'].map((at) => announceToUrls(host, `udp://${at}:6969`, `udp://${at}:6970`)),
    )
  } finally {
    await Promise.all([both.stop(), dnsSdOnly.stop()])
  }
}

/** Announces one peer per URL. Each must be returned to the other. */
const announceToUrls = (host: Host, ...urls: readonly string[]): Promise<string> =>
  runSkep(['announce', '--timeout', '30', ...urls], { commandPrefix: host.enter })
