// Applies defaults to a TrackerCluster spec. The result is fully populated, also for an object that was
// stored under an older CRD.

import { upgradeSpec } from './aliases.ts'
import { CLUSTER_SPEC } from './cluster-spec.ts'
import { applyDefaults, type Resolved } from './schema.ts'
import type { OwnedObjectDecisions } from './steps.ts'
import type { TlsMode, TrackerCluster, TrackerClusterSpec } from './types.ts'

/** A TrackerCluster spec with all defaults applied, including the computed image tag and TLS modes. */
export type ResolvedSpec = Resolved<typeof CLUSTER_SPEC> & {
  /** `tag` is the spec's image tag, or the operator's version if the spec has none. */
  readonly image: { readonly tag: string }
  readonly tls: { readonly mode: TlsMode }
  readonly replicaTls: { readonly mode: TlsMode }
}

export type ResolvedService = ResolvedSpec['services']['udp']

/** Defaults the image repository to the operator's own, which is known to be pullable. */
export const withRepository = <R extends Pick<TrackerCluster, 'spec'>>(resource: R, repository: string): R =>
  repository === '' || (resource.spec.image?.repository ?? '') !== ''
    ? resource
    : { ...resource, spec: { ...resource.spec, image: { ...resource.spec.image, repository } } }

/**
 * Returns the spec with all defaults applied. `version` is the operator's version and the default image tag.
 */
export const withDefaults = (spec: TrackerClusterSpec, version: string): ResolvedSpec => {
  const s = applyDefaults(CLUSTER_SPEC, upgradeSpec(spec))
  return {
    ...s,
    image: { ...s.image, tag: s.image.tag ?? version },
    tls: { ...s.tls, mode: tlsMode(s.tls) },
    replicaTls: { ...s.replicaTls, mode: tlsMode(s.replicaTls) },
  }
}

const tlsMode = ({ mode, secretName }: NonNullable<TrackerClusterSpec['replicaTls']>): TlsMode =>
  mode ?? (secretName === undefined ? 'off' : 'optional')

/**
 * Returns the spec that pods are built from, with the planner's decisions on AF_XDP, TLS and multicast
 * applied. Multicast forces host networking and one replica per node. If multicast was rejected
 * (plan/multicast.ts) or a certificate is missing (plan/certificates.ts), the rest of the spec still applies.
 */
export const effectiveSpec = (
  requested: ResolvedSpec,
  { multicast, xdp, tls, replicaTls, replicaSecret }: OwnedObjectDecisions,
): ResolvedSpec => {
  const s = {
    ...requested,
    xdp: xdp ? requested.xdp : {},
    tls: { ...requested.tls, mode: tls },
    replicaTls: {
      mode: replicaTls,
      // Use the planner's Secret name: while replica TLS is being turned off, the spec no longer has it.
      ...(replicaSecret === '' ? {} : { secretName: replicaSecret }),
    },
  }
  return multicast
    ? { ...s, hostNetwork: true, topologySpread: { ...s.topologySpread, nodes: 'Required' } }
    : { ...s, multicast: { ...s.multicast, enabled: false } }
}
