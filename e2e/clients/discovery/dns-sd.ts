// DNS-SD interoperability with Avahi. Avahi must find the replicas and drop one that sends an mDNS goodbye.
// `skep discover` must find a service that Avahi publishes, using only multicast DNS.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { environmentWithoutSkepVariables } from '@skep/testing/harness/environment.ts'
import type { Host } from '@skep/testing/harness/network.ts'
import { startProgram } from '@skep/testing/harness/processes.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { startAvahi } from './avahi.ts'
import { type LanCluster, skepCommandOnHost } from './cluster.ts'

const DISCOVERY_TIMEOUT_MS = 20_000
const SKEP_SERVICE_TYPE = '_skep._tcp'
const TRACKER_SERVICE_TYPE = '_bittorrent-tracker._udp'

export async function testDnsSd(lan: LanCluster, host: Host, folder: string): Promise<void> {
  const avahi = await startAvahi(host, join(folder, 'avahi.log'))
  // A second Avahi shares a host, and the mDNS port, with a sidecar.
  const beside = await startAvahi(lan.replicas[0]!.host, join(folder, 'avahi-beside.log'))
  /** Returns the names of the replicas whose advertised port and TXT records are correct. */
  const seen = (type: string, browser = avahi): string[] => {
    const names = browser.browse(type).flatMap(([, , , , , , address, port, texts]) => {
      const replica = lan.replicas.find(({ host: { address4 } }) => address4 === address)
      const id = lan.replicas.indexOf(replica!) + 1
      const txtMatches = [`"name=${replica?.name}"`, `"id=${id}"`].every(
        (text) => texts?.includes(text) === true,
      )
      const fits = txtMatches && port === (type === SKEP_SERVICE_TYPE ? '8168' : '6969')
      return replica !== undefined && fits ? [replica.name] : []
    })
    return [...new Set(names)].sort()
  }
  const waitForReplicas = (names: readonly string[]): Promise<true> =>
    until(`avahi finds ${names.join(' and ')}, and no other`, DISCOVERY_TIMEOUT_MS, () =>
      [SKEP_SERVICE_TYPE, TRACKER_SERVICE_TYPE].every((type) => seen(type).join() === names.join()),
    )
  const all = lan.replicas.map(({ name }) => name)
  // Stop a follower's sidecar, because concurrent tests depend on the leader's.
  const follower = await lan.follower()
  const publisher = startProgram(
    [
      ...avahi.enter,
      'avahi-publish',
      '--service',
      'Another service',
      TRACKER_SERVICE_TYPE,
      '1234',
      'path=/announce',
    ],
    { log: join(folder, 'avahi-publish.log') },
  )
  try {
    await waitForReplicas(all)
    await until(
      'avahi on the same host as a sidecar also finds both replicas',
      DISCOVERY_TIMEOUT_MS,
      () => seen(SKEP_SERVICE_TYPE, beside).join() === all.join(),
    )
    // Use only the mDNS group, as on a switch that filters other multicast groups.
    const found = await until('skep discover finds both replicas by DNS-SD', DISCOVERY_TIMEOUT_MS, () => {
      const flags = ['--interface', 'eth0', '--json', '--group', '239.255.255.1:9', '--group6', 'off']
      const [command, ...args] = skepCommandOnHost(host, 'discover', ...flags)
      const { stdout } = spawnSync(command!, args, {
        encoding: 'utf8',
        env: environmentWithoutSkepVariables(),
      })
      const list = JSON.parse(stdout || '[]') as { members: string[]; announceList: string[][] }[]
      return list.length === 2 ? list : undefined
    })
    assert.deepEqual(
      found.map(({ members }) => members),
      [all, ['Another service']],
    )
    assert.equal(found[1]!.announceList[0]![0], `udp://${host.address4}:1234/announce`)
    await follower.sidecar.stop()
    await waitForReplicas(all.filter((name) => name !== follower.name))
  } finally {
    await publisher.stop()
    await Promise.all([avahi.stop(), beside.stop()])
    lan.startSidecar(follower)
  }
}
