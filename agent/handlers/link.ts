// The links of a share: the secret of its short link, and the agent's own addresses in its magnet link.
// agent/api/link/ serves the short link.

import { addressesForHost } from '@skep/runtime/addresses.ts'
import { networkInterfaces } from '@skep/runtime/system-state.ts'
import type { Fields, ShortLink } from '@skep/wire/agent/control.ts'
import { type Magnet, magnetLink } from '@skep/wire/bittorrent/magnet.ts'
import { scopeOf } from '@skep/wire/net/scope.ts'
import { recipientsOf } from '../session/recipients.ts'
import type { Session } from '../session/session.ts'
import { requireMagnet } from '../session/sources.ts'
import { CommandError } from '../session/state/command-error.ts'
import type { TorrentHandle } from '../session/torrent-handle.ts'

/** Limits the length of the magnet link on a machine with many interfaces. */
const MAX_LOCAL_ADDRESSES = 3
/** The bridges of containers and virtual machines. */
const VIRTUAL_INTERFACE = /^(docker|br-[\da-f]{12}|podman|cni|lx[cd]br|virbr|vmnet|vboxnet|bridge1\d\d)/

export async function runLinkCommand(
  session: Session,
  { torrent: infoHash, enabled }: Fields<'link'>,
): Promise<ShortLink> {
  const torrent = session.requireTorrent(infoHash)
  if (enabled && !session.context.network.isDirect)
    throw new CommandError(
      'impossible',
      'cannot create a short link: it would disclose an address that the VPN or proxy hides; use the magnet link',
    )
  if (enabled && torrent.record.stoppedByGoal && torrent.findReachedGoal(true))
    throw new CommandError(
      'impossible',
      `cannot create a short link: ${torrent.record.name} has reached its own seeding goal; raise the goal, or force the torrent to start`,
    )
  if (enabled !== undefined) await setShortLink(session, torrent, enabled)
  return { url: shortLinkOf(torrent), ...recipientsOf(torrent.swarm) }
}

/**
 * Creates the torrent's short link unless it has one, or revokes it. A link resumes what a goal has stopped.
 */
export async function setShortLink(
  session: Session,
  torrent: TorrentHandle,
  enabled: boolean,
): Promise<void> {
  torrent.throwIfRefused('link')
  const { links } = session.context.recordStore
  const saved = enabled ? links.create(torrent.record.infoHash) : links.revoke(torrent.record.infoHash)
  registerShortLink(torrent)
  torrent.onChange()
  session.scheduler.applyQueue([torrent])
  await Promise.all([saved, enabled && torrent.record.stoppedByGoal && session.resume([torrent])])
}

/** Starts to serve the torrent's short link, if it has one. */
export function registerShortLink(torrent: TorrentHandle): void {
  const { context, swarm } = torrent
  if (torrent.linkSecret === null || !context.network.isDirect) return
  swarm.trackRecipients()
  context.peerManager.connectionManager.respondsToHttp = true
}

/** Returns the torrent of a short link, unless the link is revoked or the torrent is paused or removed. */
export function findLinkedTorrent({ context, torrents }: Session, secret: string): TorrentHandle | null {
  const torrent = torrents.get(context.recordStore.links.infoHashOf(secret) ?? '')
  return torrent && !torrent.record.paused && context.network.isDirect ? torrent : null
}

/**
 * Returns the short link, and the magnet link with `peers` and the mark of an unlisted torrent. If the magnet
 * link has no tracker, the same addresses become its trackers.
 */
export function withOwnAddresses(torrent: TorrentHandle, magnet: string, peers = ownEndpointsOf(torrent)) {
  const { unlisted } = torrent.record
  if (!unlisted && peers.length === 0) return { magnet }
  const link = { ...requireMagnet(magnet), peers, unlisted }
  if (link.trackers.length === 0)
    link.trackers = peers.map(({ address, port }) => `http://${address}:${port}/announce`)
  return { magnet: magnetLink(link), url: shortLinkOf(torrent) }
}

/** A public address has precedence, because it works from the most places. */
function shortLinkOf(torrent: TorrentHandle): string | undefined {
  const all = ownEndpointsOf(torrent)
  const best = all.find(({ address }) => scopeOf(address) === 'global') ?? all[0]
  return best && `http://${best.address}:${best.port}/${torrent.linkSecret}`
}

/**
 * Returns the IPv4 endpoints of the peer port for a torrent with a short link. Behind a VPN or proxy, they
 * stay secret. Only a listed torrent gets the endpoint that the router forwards.
 */
export function ownEndpointsOf(torrent: TorrentHandle): Magnet['peers'] {
  const { context, record } = torrent
  const { network, peerManager, portMapper } = context
  if (torrent.linkSecret === null || !network.isDirect) return []
  const { localAddress, mapping } = portMapper.getReachability()
  const { listenHost, listenPort } = peerManager
  const all = addressesForHost(listenHost === '::' ? '0.0.0.0' : listenHost).filter(
    (host) => !host.includes(':'),
  )
  const others = all.filter((address) => scopeOf(address) !== 'loopback')
  const peers = sortByReach(others.length > 0 ? others : all, localAddress)
    .slice(0, MAX_LOCAL_ADDRESSES)
    .map((address) => ({ address, port: listenPort }))
  if (!record.unlisted && mapping?.externalAddress && scopeOf(mapping.externalAddress) === 'global')
    peers.push({ address: mapping.externalAddress, port: mapping.tcpPort })
  return peers
}

/**
 * Sorts local addresses by how likely a recipient reaches them: bridges and tunnels last, and otherwise the
 * address of the default route first. The short link has the first one, and aria2 tries trackers in order.
 */
export function sortByReach(
  addresses: string[],
  routeAddress: string | null,
  interfaces: NodeJS.Dict<{ address: string; mac: string }[]> = networkInterfaces(),
): string[] {
  // A tunnel has no MAC address.
  const virtual = Object.entries(interfaces).flatMap(([name, all]) =>
    all!.map(({ address, mac }) => (VIRTUAL_INTERFACE.test(name) || /^[0:]+$/.test(mac)) && address),
  )
  const rankOf = (address: string) => (virtual.includes(address) ? 2 : 0) - Number(address === routeAddress)
  return addresses.sort((a, b) => rankOf(a) - rankOf(b))
}
