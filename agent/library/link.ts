// Adds the agent's own addresses to the magnet link of a share (docs/decisions/0048-share-and-library.md).

import { addressesForHost } from '@skep/runtime/addresses.ts'
import type { PublishResult } from '@skep/wire/agent/control.ts'
import { magnetLink } from '@skep/wire/bittorrent/magnet.ts'
import { scopeOf } from '@skep/wire/net/scope.ts'
import { audienceOf, trackerHostsOf } from '../handlers/publish.ts'
import type { SessionContext } from '../session/context.ts'
import { requireMagnet } from '../session/sources.ts'

/** Limits the size of the QR code on a machine with many interfaces. */
const MAX_LOCAL_ADDRESSES = 3

/**
 * Returns the link with the agent's IPv4 addresses as peers, and who can download with it. If the link has no
 * tracker, the same addresses become its trackers. Behind a VPN or proxy, the addresses stay secret.
 */
export function withOwnAddresses(
  { magnet, dht, audience }: PublishResult,
  { network, peerManager, portMapper, lsd }: SessionContext,
  listenHost: string,
): Pick<PublishResult, 'magnet' | 'audience' | 'reachability'> {
  const reachability = portMapper.getReachability()
  if (!network.isDirect) return { magnet, audience, reachability }
  const { localAddress, mapping, state } = reachability
  const all = addressesForHost(listenHost === '::' ? '0.0.0.0' : listenHost).filter(
    (host) => !host.includes(':'),
  )
  const others = all.filter((address) => scopeOf(address) !== 'loopback')
  // The interface of the default route comes first, because aria2 tries the trackers in order.
  const peers = (others.length > 0 ? others : all)
    .sort((a, b) => Number(b === localAddress) - Number(a === localAddress))
    .slice(0, MAX_LOCAL_ADDRESSES)
    .map((address) => ({ address, port: peerManager.listenPort }))
  if (mapping?.externalAddress && scopeOf(mapping.externalAddress) === 'global')
    peers.push({ address: mapping.externalAddress, port: mapping.tcpPort })
  const link = { ...requireMagnet(magnet), peers }
  if (link.trackers.length === 0) {
    link.trackers = peers.map(({ address, port }) => `http://${address}:${port}/announce`)
    peerManager.connectionManager.respondsToAnnounces = true
  }
  const hosts = [...peers.map(({ address }) => address), ...trackerHostsOf(link.trackers)]
  const discovery = { dht: dht && others.length > 0, lsd: lsd !== null && others.length > 0 }
  return {
    magnet: magnetLink(link),
    audience: audienceOf({ hosts, ...discovery, reachability: state }),
    reachability,
  }
}
