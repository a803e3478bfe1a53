// Applies defaults to a TrackerCluster spec. The CRD applies the same defaults; this covers older objects and
// tests, and gives desired/ and plan/ a fully populated spec. Validation is in validate.ts.

import { upgradeSpec } from './aliases.ts'
import type { Decisions } from './steps.ts'
import type {
  Autoscaling,
  Image,
  Multicast,
  PerReplica,
  PodOverrides,
  ReplicaTls,
  ServiceSpec,
  Storage,
  Tls,
  TopologySpread,
  TrackerCluster,
  TrackerClusterSpec,
} from './types.ts'

type RequiredExcept<T, Optional extends keyof T = never> = Required<Omit<T, Optional>> & Pick<T, Optional>

export type ResolvedService = RequiredExcept<
  ServiceSpec & { port?: number },
  'nodePort' | 'loadBalancerClass' | 'loadBalancerSourceRanges'
>

export type ResolvedSpec = Required<
  Pick<
    TrackerClusterSpec,
    | 'replicas'
    | 'maxVoters'
    | 'hostNetwork'
    | 'xdp'
    | 'consistency'
    | 'keepalive'
    | 'missed'
    | 'memory'
    | 'allowPrivate'
    | 'preferHighest'
    | 'options'
    | 'purgeOnDelete'
    | 'paused'
    | 'hibernated'
    | 'replaceAfterSeconds'
  >
> &
  Pick<TrackerClusterSpec, 'tolerateFailures' | 'restoreFrom' | 'resources' | 'passkeys' | 'denyNetworks'> & {
    readonly image: RequiredExcept<Image>
    readonly storage: RequiredExcept<Storage, 'className'>
    readonly services: {
      readonly udp: ResolvedService
      readonly http: ResolvedService & { readonly trustedProxies: readonly string[] }
      readonly perReplica: RequiredExcept<PerReplica>
    }
    readonly multicast: RequiredExcept<Multicast, 'interface' | 'resources'>
    /** If `secretName` is unset, the operator generates the key. */
    readonly networkKey: { readonly secretName?: string; readonly key: string }
    /** If `secretName` is unset, the operator generates the certificate. */
    readonly tls: RequiredExcept<Tls, 'secretName'>
    readonly replicaTls: RequiredExcept<ReplicaTls, 'secretName'>
    readonly autoscaling: RequiredExcept<Autoscaling> | null
    readonly topologySpread: RequiredExcept<TopologySpread>
    readonly pod: RequiredExcept<
      PodOverrides,
      'affinity' | 'priorityClassName' | 'runtimeClassName' | 'serviceAccountName'
    >
    readonly rollout: { readonly surge: boolean; readonly settleSeconds: number }
  }

/** Default multicast group of the sidecars and of `skep discover`. */
const MULTICAST_GROUP = '239.192.69.69:5556'

/** Default entry of the Secret that holds the network key. */
export const KEY_ENTRY = 'network.key'

/** Defaults the image repository to the operator's own, which is known to be pullable. */
export const withRepository = <R extends Pick<TrackerCluster, 'spec'>>(resource: R, repository: string): R =>
  repository === '' || (resource.spec.image?.repository ?? '') !== ''
    ? resource
    : { ...resource, spec: { ...resource.spec, image: { ...resource.spec.image, repository } } }

/**
 * Returns the spec with all defaults applied. `version` is the operator's version and the default image tag.
 */
export const withDefaults = (spec: TrackerClusterSpec, version: string): ResolvedSpec =>
  resolve(upgradeSpec(spec), version)

const resolve = (spec: TrackerClusterSpec, version: string): ResolvedSpec => ({
  replicas: spec.replicas ?? 3,
  maxVoters: spec.maxVoters ?? 5,
  hostNetwork: spec.hostNetwork ?? false,
  xdp: spec.xdp ?? {},
  consistency: spec.consistency ?? 'committed',
  keepalive: spec.keepalive ?? '1s',
  missed: spec.missed ?? 2,
  memory: spec.memory ?? '512Mi',
  allowPrivate: spec.allowPrivate ?? 'auto',
  preferHighest: spec.preferHighest ?? false,
  options: spec.options ?? {},
  purgeOnDelete: spec.purgeOnDelete ?? false,
  paused: spec.paused ?? false,
  hibernated: spec.hibernated ?? false,
  replaceAfterSeconds: spec.replaceAfterSeconds ?? 300,
  ...(spec.tolerateFailures === undefined ? {} : { tolerateFailures: spec.tolerateFailures }),
  ...(spec.restoreFrom === undefined ? {} : { restoreFrom: spec.restoreFrom }),
  ...(spec.resources === undefined ? {} : { resources: spec.resources }),
  ...(spec.passkeys === undefined ? {} : { passkeys: spec.passkeys }),
  ...(spec.denyNetworks === undefined ? {} : { denyNetworks: spec.denyNetworks }),
  image: {
    repository: spec.image?.repository ?? '',
    tag: spec.image?.tag ?? version,
    pullPolicy: spec.image?.pullPolicy ?? 'IfNotPresent',
    pullSecrets: spec.image?.pullSecrets ?? [],
  },
  storage: {
    size: spec.storage?.size ?? '2Gi',
    retention: spec.storage?.retention ?? 'Retain',
    ...(spec.storage?.className === undefined ? {} : { className: spec.storage.className }),
  },
  services: services(spec.services),
  multicast: { enabled: false, group: MULTICAST_GROUP, ...spec.multicast },
  networkKey: { key: KEY_ENTRY, ...spec.networkKey },
  tls: { mode: defaultTlsMode(spec.tls), dnsNames: [], hsts: false, ...spec.tls },
  replicaTls: { mode: defaultTlsMode(spec.replicaTls), ...spec.replicaTls },
  autoscaling: autoscaling(spec.autoscaling),
  topologySpread: { nodes: 'Preferred', zones: 'Preferred', ...spec.topologySpread },
  pod: {
    labels: {},
    annotations: {},
    nodeSelector: {},
    tolerations: [],
    terminationGracePeriodSeconds: 60,
    drainSeconds: 5,
    ...spec.pod,
  },
  rollout: { surge: spec.rollout?.surge ?? false, settleSeconds: spec.rollout?.settleSeconds ?? 5 },
})

/**
 * Returns the spec that pods are built from, with the planner's decisions on AF_XDP, TLS and multicast
 * applied. Multicast forces host networking and one replica per node. If multicast was rejected
 * (plan/multicast.ts) or a certificate is missing (plan/certificates.ts), the rest of the spec still applies.
 */
export const effectiveSpec = (
  requested: ResolvedSpec,
  { multicast, xdp, tls, replicaTls, replicaSecret }: Decisions,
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

const defaultTlsMode = (of: { readonly secretName?: string } = {}): 'off' | 'optional' =>
  of.secretName === undefined ? 'off' : 'optional'

const services = ({
  udp = {},
  http = {},
  perReplica = {},
}: NonNullable<TrackerClusterSpec['services']> = {}): ResolvedSpec['services'] => ({
  udp: { ...service(udp), port: udp.port ?? 6969 },
  http: { ...service(http), port: http.port ?? 8168, trustedProxies: http.trustedProxies ?? [] },
  perReplica: { enabled: perReplica.enabled ?? false, annotations: perReplica.annotations ?? {} },
})

const service = (s: ServiceSpec): Omit<ResolvedService, 'port'> => ({
  ...s,
  type: s.type ?? 'LoadBalancer',
  annotations: s.annotations ?? {},
  externalTrafficPolicy: s.externalTrafficPolicy ?? 'Local',
})

const autoscaling = (a: Autoscaling | undefined): ResolvedSpec['autoscaling'] =>
  a === undefined
    ? null
    : {
        min: 3,
        max: 9,
        announcesPerSecondPerReplica: 20_000,
        memoryPercent: 85,
        upAfterSeconds: 30,
        downAfterSeconds: 300,
        ...a,
      }
