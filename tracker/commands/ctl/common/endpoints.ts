// Derives the announce endpoints and tiers (BEP 12) of a cluster from its members.

import type { StatusResponse } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'

/** A replica's client ports. `secure` means that HTTP and WebSocket require TLS. */
export type Ports = { readonly udp: number; readonly http: number; readonly secure?: boolean }

export type AnnounceEndpoint = Ports & { readonly host: string }

type Member = { readonly id: bigint; readonly name: string; readonly address: string }

/** The cluster membership as reported by one replica. */
type Membership = { readonly members: readonly Member[]; readonly memberId: bigint }

/** Returns the client ports from a replica's status. */
export const portsOf = (status: Pick<StatusResponse, 'udpPort' | 'httpPort' | 'httpsOnly'>): Ports => ({
  udp: status.udpPort,
  http: status.httpPort,
  secure: status.httpsOnly,
})

/**
 * Returns the client endpoints of all members. `ports` are those of the queried replica. Members on the same
 * host are assumed to have all ports shifted by the same offset, as with `skep start --replicas`.
 */
export function memberEndpoints(raft: Membership | undefined, ports: Ports): AnnounceEndpoint[] {
  const { members, memberId } = raft ?? { members: [], memberId: 0n }
  const local = splitHostPort(members.find((m) => m.id === memberId)?.address ?? '')
  const named = [...members].sort((a, b) => (a.name < b.name ? -1 : 1))
  return named.flatMap(({ address }) => {
    const at = splitHostPort(address)
    if (at === null) return []
    const offset = local !== null && local.host === at.host ? at.port - local.port : 0
    return [{ ...ports, host: at.host, udp: ports.udp + offset, http: ports.http + offset }]
  })
}

const splitHostPort = (address: string): { host: string; port: number } | null => {
  const m = /^(.+):(\d+)$/.exec(address)
  return m === null ? null : { host: m[1]!, port: Number(m[2]) }
}

export const PROTOCOLS = ['udp', 'http', 'ws'] as const

export type Protocol = (typeof PROTOCOLS)[number]

export const announceTiersOf = (endpoints: readonly AnnounceEndpoint[], only?: Protocol): string[][] =>
  PROTOCOLS.filter((protocol) => (only ?? protocol) === protocol).flatMap((protocol) =>
    endpoints.map(({ host, udp, http, secure }) => [
      protocol === 'udp'
        ? `udp://${host}:${udp}/announce`
        : `${protocol}${secure ? 's' : ''}://${host}:${http}/announce`,
    ]),
  )
