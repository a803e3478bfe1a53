// Names and ports of a cluster's objects. Names are identities, so they must not depend on any mutable field
// of the spec.

export const podName = (cluster: string, ordinal: number): string => `${cluster}-${ordinal}`
/** Matches the name that a StatefulSet gives to claims from its "data" template. */
export const claimName = (cluster: string, ordinal: number): string => `data-${cluster}-${ordinal}`
/** Name of the headless Service through which replicas find each other. */
export const replicasServiceName = (cluster: string): string => `${cluster}-replicas`
export const udpServiceName = (cluster: string): string => `${cluster}-udp`
export const httpServiceName = (cluster: string): string => `${cluster}-http`
/**
 * Name of a per-replica Service. It ends in a number and other Service names end in a word, so they cannot
 * collide across clusters.
 */
export const perReplicaServiceName = (cluster: string, part: 'udp' | 'http', ordinal: number): string =>
  `${cluster}-${part}-${ordinal}`
/** Name of the ConfigMap that holds one options file per pod. */
export const configMapName = (cluster: string): string => `${cluster}-config`
/** Name of the pods' ServiceAccount. It has a suffix because a cluster may be named "default". */
export const serviceAccountName = (cluster: string): string => `${cluster}-replica`
/** Name of an operator-generated certificate Secret. */
export const certificateName = (cluster: string, purpose: 'tls' | 'replica-tls'): string =>
  `${cluster}-${purpose}`
/** Name of the operator-generated network key Secret. */
export const keySecretName = (cluster: string): string => `${cluster}-network-key`
export const jobName = (cluster: string, purpose: string, ordinal: number): string =>
  `${cluster}-${purpose}-${ordinal}`

export const REPLICA_PORT = 5560
/** Additional replica-to-replica port, used when replica TLS is enabled. */
export const REPLICA_TLS_PORT = 5561
export const CONTROL_PORT = 8169
/** Port that serves only the health probes. */
export const HEALTH_PORT = 8167
/** Loopback port on which the multicast sidecar forwards requests to its replica. */
export const PROXIED_PORT = 5557
/** The sidecar's port for /livez, /readyz and /metrics. */
export const SIDECAR_PORT = 8170

/** Returns the address at which other replicas reach the replica with this ordinal. */
export const replicaAddress = (cluster: string, namespace: string, ordinal: number): string =>
  `${podName(cluster, ordinal)}.${replicasServiceName(cluster)}.${namespace}.svc:${REPLICA_PORT}`

/** Returns the ordinal at the end of a pod or claim name, or null if the name is not `<prefix>-<ordinal>`. */
export const ordinalOf = (prefix: string, name: string): number | null => {
  const rest = name.startsWith(`${prefix}-`) ? name.slice(prefix.length + 1) : ''
  return /^(0|[1-9]\d{0,3})$/.test(rest) ? Number(rest) : null
}
