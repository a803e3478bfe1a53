// The file `replicas.json` in a replica's data directory, which lists the addresses of the cluster's members.
// The replica writes it, and `skep ctl` and `skep swarms` read it to try the other members when one is down.

import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { isLoopbackHost } from '@skep/runtime/addresses.ts'

export const KNOWN_REPLICAS_FILE_NAME = 'replicas.json'
/** The file with the IP addresses of the other replicas' host names (see consensus/transport/resolver.ts). */
export const SAVED_ADDRESSES_FILE_NAME = 'addresses.json'

/** A member's control API and HTTP port, each as `host:port`, or '' if it is unknown. */
export type KnownReplica = {
  readonly name: string
  /** True for the replica that wrote the file. */
  readonly isLocal: boolean
  readonly control: string
  readonly http: string
}

/** Returns the members listed in a replica's data directory, or none if the file is missing or invalid. */
export function readKnownReplicas(dataDir: string): KnownReplica[] {
  try {
    const rows = JSON.parse(readFileSync(join(dataDir, KNOWN_REPLICAS_FILE_NAME), 'utf8')) as KnownReplica[]
    return rows.filter(({ name, control, http }) =>
      [name, control, http].every((text) => typeof text === 'string'),
    )
  } catch {
    return []
  }
}

/**
 * Returns the data directories of `skep start --replicas`, which are the subdirectories `r0`, `r1` and so on.
 */
function localClusterDataDirs(dataDir: string): string[] {
  try {
    return readdirSync(dataDir).flatMap((name) => (/^r\d+$/.test(name) ? [join(dataDir, name)] : []))
  } catch {
    return []
  }
}

/**
 * Returns the control API URL of the local replica that has the HTTP port `httpUrl`, or null if that is on
 * another machine. A single replica lists no members, so it is expected at `controlPort`.
 */
export function localControlUrlOf(dataDir: string, httpUrl: string, controlPort: number): string | null {
  const { protocol, hostname, host, port } = new URL(httpUrl)
  const replica = [dataDir, ...localClusterDataDirs(dataDir)]
    .flatMap(readKnownReplicas)
    .find(
      ({ isLocal, http }) =>
        isLocal && (http === host || (isLoopbackHost(hostname) && http.endsWith(`:${port}`))),
    )
  if (replica?.control) return `${protocol}//${replica.control}`
  return isLoopbackHost(hostname) ? `${protocol}//${hostname}:${controlPort}` : null
}

/**
 * Returns the base URLs of the other members of the cluster that `url` belongs to, with the scheme of `url`.
 * Returns none if `url` is not a known member, so that a command never acts on another cluster.
 */
export function otherReplicaUrls(dataDir: string, port: 'control' | 'http', url: string): string[] {
  const target = URL.parse(url)
  if (target === null) return []
  const isTargetLoopback = isLoopbackHost(target.hostname)
  const urlOf = (replica: KnownReplica): URL | null => URL.parse(`${target.protocol}//${replica[port]}`)
  const isTarget = (replica: KnownReplica): boolean =>
    urlOf(replica)?.host === target.host ||
    (replica.isLocal && isTargetLoopback && urlOf(replica)?.port === target.port)
  const ownFile = readKnownReplicas(dataDir)
  const listed = localClusterDataDirs(dataDir).flatMap(readKnownReplicas)
  // A replica's own entry is exact, whereas it has to infer the HTTP ports of the others.
  const localCluster = listed.filter(
    ({ name, isLocal }) => isLocal || !listed.some((other) => other.isLocal && other.name === name),
  )
  const members = [ownFile, localCluster].find((cluster) => cluster.some(isTarget)) ?? []
  return [...new Set(members.flatMap((replica) => (isTarget(replica) ? [] : (urlOf(replica)?.origin ?? []))))]
}
