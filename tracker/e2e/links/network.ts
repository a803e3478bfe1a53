// Routes the packets between the hosts of one cluster through a forwarder, which can give each host a narrow
// line and each link a delay or a fault. Clients still reach the hosts over the bridge. Unlike a veth pair,
// a TUN interface has no segmentation offload, so the forwarder sees packets of the sizes that a real link
// would carry.

import { execFileSync } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { openTunInterface } from '@skep/native/namespaces.ts'
import type { AttachMessage, LinesMessage, LinkMessage } from '@skep/testing/harness/forwarder/forwarder.ts'
import type { LinkFault } from '@skep/testing/harness/forwarder/link.ts'
import { startForwarder } from '@skep/testing/harness/forwarder/start.ts'
import { type Host, namespacePidOf, runIpCommand } from '@skep/testing/harness/network.ts'

const INTERFACE = 'links0'
const UNLIMITED_LINE = { megabitsPerSecond: Infinity, queueMs: Infinity, delayMs: 0 }
const TRAFFIC_SAMPLE_MS = 2000

/** An ordinary network. Its hosts are numbered from 0. By default, it has no limit, delay or loss. */
export type Topology = {
  /** The rate of each host's uplink in Mbit/s. */
  readonly upMegabits?: number
  /** The rate of the first host's downlink in Mbit/s. */
  readonly firstDownMegabits?: number
  /** The length of each line's queue, which all connections of the host share. */
  readonly queueMs?: number
  /** Returns the round-trip time between two hosts, where `a < b`. */
  readonly roundTripMs?: (a: number, b: number) => number
  /** A round trip takes up to this much longer. */
  readonly jitterMs?: number
  /** The loss in each direction. */
  readonly lossPercent?: number
}

export class Links {
  private readonly forwarder = startForwarder()
  private readonly hosts: readonly Host[]

  constructor(hosts: readonly Host[]) {
    this.hosts = hosts
    for (const host of hosts) {
      const fd = openTunInterface(INTERFACE)
      runIpCommand('link', 'set', INTERFACE, 'netns', namespacePidOf(host))
      // CUBIC is set on the route, because this machine's default may react differently to loss.
      const routes = hosts
        .filter((other) => other !== host)
        .map(({ address4 }) => `route add ${address4} dev ${INTERFACE} src ${host.address4} congctl cubic`)
      runOn(host, ['ip', '-batch', '-'], [`link set ${INTERFACE} up`, ...routes].join('\n'))
      const [address, up, down] = [addressNumberOf(host), UNLIMITED_LINE, UNLIMITED_LINE]
      this.forwarder.postMessage({ kind: 'attach', fd, address, up, down } satisfies AttachMessage)
    }
  }

  /** Gives `fault` to both directions of each link that has all of `ends` as ends, and heals the others. */
  setFault(fault: LinkFault, ends: readonly Host[]): void {
    this.setLinks((from, to) => (ends.every((end) => end === from || end === to) ? fault : {}))
  }

  /** Sets all lines and links, which also heals any fault. */
  setTopology(topology: Topology): void {
    const {
      upMegabits,
      firstDownMegabits,
      queueMs = Infinity,
      roundTripMs,
      jitterMs = 0,
      lossPercent = 0,
    } = topology
    const lineOf = (megabitsPerSecond = Infinity) => ({ megabitsPerSecond, queueMs, delayMs: 0 })
    for (const [i, host] of this.hosts.entries())
      this.forwarder.postMessage({
        kind: 'lines',
        address: addressNumberOf(host),
        up: lineOf(upMegabits),
        down: lineOf(i === 0 ? firstDownMegabits : undefined),
      } satisfies LinesMessage)
    this.setLinks((from, to) => {
      const [a, b] = [this.hosts.indexOf(from), this.hosts.indexOf(to)]
      const delayMs = (roundTripMs?.(Math.min(a, b), Math.max(a, b)) ?? 0) / 2
      return { delayMs, jitterMs: jitterMs / 2, lossPercent }
    })
  }

  private setLinks(faultOf: (from: Host, to: Host) => LinkFault): void {
    for (const from of this.hosts)
      for (const to of this.hosts)
        this.forwarder.postMessage({
          kind: 'link',
          from: addressNumberOf(from),
          to: addressNumberOf(to),
          fault: faultOf(from, to),
        } satisfies LinkMessage)
  }

  async stop(): Promise<void> {
    await this.forwarder.terminate()
  }
}

/** Returns the source ports of the TCP connections from `host` to `ADDRESS:PORT`, the busiest first. */
export async function sourcePortsByTraffic(host: Host, destination: string): Promise<number[]> {
  const before = readSentBytesByPort(host, destination)
  await sleep(TRAFFIC_SAMPLE_MS)
  return [...readSentBytesByPort(host, destination)]
    .map(([port, bytes]) => ({ port, bytes: bytes - (before.get(port) ?? 0) }))
    .sort((a, b) => b.bytes - a.bytes)
    .map(({ port }) => port)
}

function readSentBytesByPort(host: Host, destination: string): Map<number, number> {
  const text = runOn(host, ['ss', '-HOtin', 'state', 'established', 'dst', destination])
  const rows = text.matchAll(/:(\d+) .* bytes_sent:(\d+)/g)
  return new Map(rows.map(([, port, bytes]) => [Number(port), Number(bytes)]))
}

function runOn({ enter }: Host, command: readonly string[], input = ''): string {
  return execFileSync(enter[0]!, [...enter.slice(1), ...command], { input, encoding: 'utf8' })
}

function addressNumberOf({ address4 }: Host): number {
  return Buffer.from(address4.split('.').map(Number)).readUInt32BE()
}
