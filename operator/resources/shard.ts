// Builds the TrackerCluster of a shard other than 0 (docs/kubernetes/sharding.md).

import type { KubeObject } from '../api/clients.ts'
import { withSpecDefaults } from '../api/defaults.ts'
import {
  INSTANCE_LABEL,
  OPERATOR_ANNOTATION,
  ownerReferencesTo,
  SHARD_NUMBER_LABEL,
  SHARD_OF_LABEL,
  SHARD_REMOVED_LABEL,
  USER_ACTION_ANNOTATIONS,
} from '../api/labels.ts'
import { networkKeySecretName, shardClusterName } from '../api/names.ts'
import type { TrackerCluster, TrackerClusterSpec } from '../api/types.ts'
import { requiredCertificate } from './certificates.ts'
import { withUserMetadata } from './metadata.ts'
import { withHashAnnotation } from './objects.ts'

/** Annotations that apply to all shards. A recovery is requested on the shard that needs it. */
const INHERITED_ANNOTATIONS: readonly string[] = [
  OPERATOR_ANNOTATION,
  USER_ACTION_ANNOTATIONS.rollingRestart,
  USER_ACTION_ANNOTATIONS.allowVersionSkew,
]

/** Returns the spec of the other shards: that of shard 0, with its Secrets and without its own addresses. */
export function shardSpecOf({ metadata, spec }: TrackerCluster): TrackerClusterSpec {
  const s = withSpecDefaults(spec)
  const { shards: _shards, restoreFrom: _restoreFrom, backup: _backup, ...inherited } = spec
  const secretName = requiredCertificate(metadata.name, s)?.secretName
  return {
    ...inherited,
    ...(secretName && { tls: { mode: s.tls.mode, hsts: s.tls.hsts, secretName } }),
    networkKey: {
      key: s.networkKey.key,
      secretName: s.networkKey.secretName ?? networkKeySecretName(metadata.name),
    },
    services: { ...spec.services, perReplica: { enabled: false } },
  }
}

export function buildShardCluster(
  root: TrackerCluster,
  shard: number,
  spec: TrackerClusterSpec,
  isRemoved = false,
): KubeObject {
  const { name, namespace, annotations = {} } = root.metadata
  const cluster = {
    apiVersion: root.apiVersion,
    kind: 'TrackerCluster',
    metadata: {
      name: shardClusterName(name, shard),
      namespace,
      labels: {
        [INSTANCE_LABEL]: name,
        [SHARD_OF_LABEL]: name,
        [SHARD_NUMBER_LABEL]: String(shard),
        ...(isRemoved ? { [SHARD_REMOVED_LABEL]: 'true' } : {}),
      },
      annotations: Object.fromEntries(
        Object.entries(annotations).filter(([key]) => INHERITED_ANNOTATIONS.includes(key)),
      ),
      ownerReferences: ownerReferencesTo(root),
    },
    spec,
  }
  return withHashAnnotation(withUserMetadata(cluster, spec))
}
