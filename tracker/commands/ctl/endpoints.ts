// Derives the announce endpoints and tiers (BEP 12) of a cluster from its members.

import type { StatusResponse } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { type AnnouncePorts, publicAnnounceUrls } from '@skep/wire/tracker/public-urls.ts'

export type AnnounceEndpoint = AnnouncePorts & { readonly host: string }

type Member = { readonly id: bigint; readonly name: string; readonly address: string }

/** The cluster membership as reported by one replica. */
type Membership = { readonly members: readonly Member[]; readonly memberId: bigint }

/** Returns the announce ports from a replica's status. */
export function announcePortsOf(
  status: Pick<StatusResponse, 'udpPort' | 'httpPort' | 'httpsOnly'>,
): AnnouncePorts {
  return {
    udpPort: status.udpPort,
    httpPort: status.httpPort,
    requiresTls: status.httpsOnly,
  }
}

/**
 * Returns the client endpoints of all members. `ports` are those of the queried replica. Members on the same
 * host are assumed to have all ports shifted by the same offset, as with `skep start --replicas`.
 */
export function memberAnnounceEndpoints(
  raft: Membership | undefined,
  ports: AnnouncePorts,
): AnnounceEndpoint[] {
  const { members, memberId } = raft ?? { members: [], memberId: 0n }
  const local = splitHostPort(members.find((m) => m.id === memberId)?.address ?? '')
  const named = [...members].sort((a, b) => (a.name < b.name ? -1 : 1))
  return named.flatMap(({ address }) => {
    const at = splitHostPort(address)
    if (at === null) return []
    const offset = local !== null && local.host === at.host ? at.port - local.port : 0
    return [{ ...ports, host: at.host, udpPort: ports.udpPort + offset, httpPort: ports.httpPort + offset }]
  })
}

function splitHostPort(address: string): { host: string; port: number } | null {
  const m = /^(.+):(\d+)$/.exec(address)
  return m === null ? null : { host: m[1]!, port: Number(m[2]) }
}

export const ANNOUNCE_PROTOCOLS = ['udp', 'http', 'ws'] as const

export type AnnounceProtocol = (typeof ANNOUNCE_PROTOCOLS)[number]

export function announceTiersOf(endpoints: readonly AnnounceEndpoint[], only?: AnnounceProtocol): string[][] {
  return ANNOUNCE_PROTOCOLS.filter((protocol) => (only ?? protocol) === protocol).flatMap((protocol) =>
    endpoints.map(({ host, udpPort, httpPort, requiresTls }) => [
      protocol === 'udp'
        ? `udp://${host}:${udpPort}/announce`
        : `${protocol}${requiresTls ? 's' : ''}://${host}:${httpPort}/announce`,
    ]),
  )
}

/**
 * Returns one tier for each announce URL that follows from the replica's `--public-url`, or else from the
 * members' addresses. Returns none if neither is known.
 */
export function clusterAnnounceTiers(
  { raft, publicUrls }: Pick<StatusResponse, 'raft' | 'publicUrls'>,
  ports: AnnouncePorts,
  only?: AnnounceProtocol,
): string[][] {
  const members = memberAnnounceEndpoints(raft, ports)
  if (publicUrls.length === 0) return announceTiersOf(members, only)
  return publicAnnounceUrls(publicUrls, members.length > 0 ? members : [ports])
    .filter((url) => url.startsWith(only ?? ''))
    .map((url) => [url])
}
