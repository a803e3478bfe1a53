// Derives a cluster's URLs from its members, for the status and for `skep ctl`.

import type { StatusResponse } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import {
  type AnnouncePorts,
  PASSKEY_PLACEHOLDER,
  publicAnnounceUrls,
  servedUrls,
} from '@skep/wire/tracker/public-urls.ts'

export type AnnounceEndpoint = AnnouncePorts & { readonly host: string }

type Member = Partial<AnnouncePorts> & {
  readonly id: bigint
  readonly name: string
  readonly address: string
}

/** The cluster membership as reported by one replica. */
type Membership = { readonly members: readonly Member[]; readonly memberId: bigint }

/** Returns the fields of the status that have URLs. */
export function clusterUrlsOf(status: StatusResponse) {
  const ports = announcePortsOf(status)
  // The web UI needs the HTTP URLs, even if they take no announces.
  const known = clusterAnnounceTiers({ ...status, udpOnly: false }, ports)
  // A standalone replica has no advertised address, so fall back to loopback.
  const allUrls = (known.length > 0 ? known : announceTiersOf([{ ...ports, host: '127.0.0.1' }])).flat()
  const announceUrls = servedUrls(allUrls, status.udpOnly)
  const scheme = status.certificate ? 'https' : 'http'
  return {
    announceUrls,
    passkeyUrls: [
      ...httpBasesOf(announceUrls).map((base) => `${base}/t/${PASSKEY_PLACEHOLDER}/announce`),
      // UDP carries the passkey as URL data (BEP 41).
      ...announceUrls.filter((url) => url.startsWith('udp')).map((url) => `${url}?t=${PASSKEY_PLACEHOLDER}`),
    ],
    webUiUrls: Object.fromEntries([
      // A link signs the user in, so it must not lead to a port that another program may have.
      ...memberAnnounceEndpoints(status.raft, ports)
        .filter(({ isShifted }) => !isShifted)
        .map(({ name, host, httpPort }) => [name, `${scheme}://${host}:${httpPort}/app`] as const),
      ...(status.publicUrls.length > 0 ? httpBasesOf(allUrls) : []).map(
        (base) => [base.split('/')[2]!, `${base}/app`] as const,
      ),
    ]),
  }
}

function httpBasesOf(announceUrls: readonly string[]): string[] {
  return announceUrls.flatMap((url) => /^(http.*)\/announce$/.exec(url)?.[1] ?? [])
}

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
 * Returns the client endpoints of all members. `ports` are those of the queried replica. If a member on the
 * same host has not reported its ports, all are assumed to be shifted by the same offset, as with
 * `skep start --replicas`.
 */
export function memberAnnounceEndpoints(
  raft: Membership | undefined,
  ports: AnnouncePorts,
): (AnnounceEndpoint & { readonly name: string; readonly isShifted?: boolean })[] {
  const { members, memberId } = raft ?? { members: [], memberId: 0n }
  const local = splitHostPort(members.find((m) => m.id === memberId)?.address ?? '')
  const named = [...members].sort((a, b) => (a.name < b.name ? -1 : 1))
  return named.flatMap(({ name, address, udpPort = 0, httpPort }) => {
    const at = splitHostPort(address)
    if (at === null) return []
    const endpoint = { ...ports, name, host: at.host }
    if (httpPort) return [{ ...endpoint, udpPort, httpPort }]
    const offset = local !== null && local.host === at.host ? at.port - local.port : 0
    return [
      {
        ...endpoint,
        udpPort: ports.udpPort + offset,
        httpPort: ports.httpPort + offset,
        isShifted: offset !== 0,
      },
    ]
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
  { raft, publicUrls, udpOnly }: Pick<StatusResponse, 'raft' | 'publicUrls' | 'udpOnly'>,
  ports: AnnouncePorts,
  only?: AnnounceProtocol,
): string[][] {
  const members = memberAnnounceEndpoints(raft, ports)
  const urls =
    publicUrls.length === 0
      ? announceTiersOf(members).flat()
      : publicAnnounceUrls(publicUrls, members.length > 0 ? members : [ports])
  return servedUrls(urls, udpOnly)
    .filter((url) => url.startsWith(only ?? ''))
    .map((url) => [url])
}
