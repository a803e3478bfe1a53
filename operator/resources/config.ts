// Builds the ConfigMap with the replicas' options. It has one file per pod, named after the pod, so that all
// pods can share one template. Each file holds the replica's identity and join addresses or, for pod 0 of a
// new cluster, permission to bootstrap. Cluster-wide settings are only initial values here: after bootstrap
// they live in the Raft log.

import { ALIASES, type Aliases, deprecatedName } from '@skep/cli/options/aliases.ts'
import type { KubeObject } from '../api/clients.ts'
import type { ResolvedSpec } from '../api/defaults.ts'
import { ownedMetadata } from '../api/labels.ts'
import {
  CONTROL_PORT,
  configMapName,
  HEALTH_PORT,
  podName,
  REPLICA_PORT,
  replicaAddress,
} from '../api/names.ts'
import type { ObservedBootstrapConfig } from '../api/observed.ts'
import type { OwnedObjectDecisions } from '../api/steps.ts'
import type { TrackerCluster } from '../api/types.ts'
import { fingerprint } from '../api/units.ts'

/** Path at which the ConfigMap with the replicas' options is mounted in the container. */
export const CONFIG_FOLDER = '/etc/skep'
export const KEY_FOLDER = '/etc/skep-key'
export const DATA_FOLDER = '/data'
export const UDP_PORT = 6969
export const HTTP_PORT = 8168
const BOOTSTRAP_ENTRY = 'birth'
const CLUSTER_ID_ENTRY = 'cluster-id'

/**
 * Returns the container ports. With hostNetwork they are the client-facing ports; otherwise the Services map
 * to fixed ports.
 */
export const containerPorts = (s: ResolvedSpec): { udp: number; http: number } =>
  s.hostNetwork
    ? { udp: s.services.udp.port ?? UDP_PORT, http: s.services.http.port ?? HTTP_PORT }
    : { udp: UDP_PORT, http: HTTP_PORT }

export const configMap = (
  resource: TrackerCluster,
  s: ResolvedSpec,
  decisions: OwnedObjectDecisions,
): KubeObject => {
  const { name, namespace } = resource.metadata
  const data: Record<string, string> = { [BOOTSTRAP_ENTRY]: decisions.bootstrap }
  if (decisions.clusterID !== null) data[CLUSTER_ID_ENTRY] = decisions.clusterID
  for (let i = 0; i < Math.max(1, decisions.size); i++)
    data[`${podName(name, i)}.json`] = formatConfigJson({
      ...startOptions(s),
      ...memberOptions(name, namespace, i, decisions),
    })
  return {
    apiVersion: 'v1',
    kind: 'ConfigMap',
    metadata: ownedMetadata(resource, configMapName(name), 'replica'),
    data,
  }
}

/**
 * Reads the bootstrap mode and cluster ID from the ConfigMap. An unrecognized mode is treated as `join`, so
 * it never bootstraps a cluster.
 */
export const readConfig = (object: KubeObject): ObservedBootstrapConfig => ({
  bootstrap: object.data?.[BOOTSTRAP_ENTRY] === 'create' ? 'create' : 'join',
  clusterID: object.data?.[CLUSTER_ID_ENTRY] ?? null,
})

/** Returns a hash of the options that require a restart when they change. Join addresses are excluded. */
export const configHash = (s: ResolvedSpec): string => {
  // Leave `allow-private` and `tickets` (the passkey mode) out of the hash, because the operator changes
  // these cluster-wide settings without a restart.
  const { 'allow-private': _, tickets: __, ...rest } = startOptions(s)
  return fingerprint(formatConfigJson(rest))
}

const formatConfigJson = (options: Readonly<Record<string, unknown>>): string =>
  `${JSON.stringify(options, null, 2)}\n`

/**
 * True if the image supports `--health-port`. Version 0.1.0 does not, and it rejects unknown options. A tag
 * that does not start with a version is assumed to be newer.
 */
export const hasHealthPort = ({ image }: ResolvedSpec): boolean => !/^v?0\.1\.0(?![\d.])/.test(image.tag)

/**
 * Returns `spec.options`, without `raise-level-after` if the image is version 0.1.0, which rejects that
 * option. Users set it to `never` to keep a rollback to 0.1.0 possible.
 */
const userOptions = (s: ResolvedSpec): ResolvedSpec['options'] => {
  const options = withDeprecatedNames(s.options)
  const { 'raise-level-after': _, ...others } = options
  return hasHealthPort(s) ? options : others
}

/**
 * Gives renamed options their deprecated names, which every release accepts. All pods share one ConfigMap, so
 * during an upgrade or rollback an older image may read the file that was written for a newer one.
 */
const withDeprecatedNames = (options: ResolvedSpec['options']): ResolvedSpec['options'] => {
  const { options: names, values }: Aliases = ALIASES.tracker
  return Object.fromEntries(
    Object.entries(options).map(([name, value]) => [
      deprecatedName(names, name),
      typeof value === 'string' ? deprecatedName(values?.[name], value) : value,
    ]),
  )
}

const startOptions = (s: ResolvedSpec): Record<string, unknown> => ({
  ...userOptions(s),
  'udp-port': containerPorts(s).udp,
  'http-port': containerPorts(s).http,
  ...(hasHealthPort(s) ? { 'health-port': HEALTH_PORT } : {}),
  // The control API listens on all IPv4 addresses, because the operator connects from outside the pod. The
  // bearer token and the NetworkPolicy protect the port.
  'control-host': '0.0.0.0',
  'control-port': CONTROL_PORT,
  'replica-port': REPLICA_PORT,
  // The operator chooses the voters (plan/membership.ts), and a limit of 1 disables automatic promotion. The
  // replicas still swap a lost voter for its replacement on their own.
  'max-voters': 1,
  'prefer-highest': s.preferHighest ? 'on' : 'off',
  keepalive: s.keepalive,
  missed: s.missed,
  consistency: s.consistency,
  'data-dir': DATA_FOLDER,
  'network-key-file': `${KEY_FOLDER}/network.key`,
  memory: s.memory,
  // `allow-private` and `tickets` are deprecated option names, which older images also accept. The default
  // value is omitted to avoid a deprecation warning.
  ...(s.allowPrivate === 'auto' ? {} : { 'allow-private': s.allowPrivate }),
  // The passkey mode applies at bootstrap and is then stored in the log. It is omitted when off because older
  // versions reject the option.
  ...(s.passkeys === undefined || s.passkeys === 'off' ? {} : { tickets: s.passkeys }),
  ...(s.services.http.trustedProxies.length === 0
    ? {}
    : { 'trusted-proxies': s.services.http.trustedProxies }),
})

const memberOptions = (
  cluster: string,
  namespace: string,
  ordinal: number,
  decisions: OwnedObjectDecisions,
): object => ({
  name: podName(cluster, ordinal),
  'replica-address': replicaAddress(cluster, namespace, ordinal),
  ...(decisions.bootstrap === 'create' && ordinal === 0
    ? { 'initial-members': [`${podName(cluster, 0)}=${replicaAddress(cluster, namespace, 0)}`] }
    : { join: otherReplicaAddresses(cluster, namespace, ordinal, decisions) }),
})

/**
 * Returns the join addresses. The list is never empty, because a replica without join addresses would
 * bootstrap its own cluster.
 */
const otherReplicaAddresses = (
  cluster: string,
  namespace: string,
  ordinal: number,
  { size }: { size: number },
): string[] =>
  Array.from({ length: Math.max(2, size) }, (_, i) => i)
    .filter((i) => i !== ordinal)
    .map((i) => replicaAddress(cluster, namespace, i))
