// Builds a replica's pod template. The pod runs as non-root with a read-only root file system, no
// capabilities (except those that xdp.ts adds) and no API token. All ordinals share the template; per-pod
// options are in the ConfigMap file named after the pod. Socket receive buffer limits must be raised on the
// node, not by the pod.

import type { ResolvedSpec } from '../api/defaults.ts'
import { ANNOTATIONS, CONFIG_ANNOTATION, selectorLabels, standardLabels } from '../api/labels.ts'
import {
  CONTROL_PORT,
  configMapName,
  HEALTH_PORT,
  keySecretName,
  REPLICA_PORT,
  REPLICA_TLS_PORT,
  serviceAccountName,
} from '../api/names.ts'
import type { TrackerCluster } from '../api/types.ts'
import { formatMebibytes, parseByteQuantity } from '../api/units.ts'
import { PROCESS_OVERHEAD_BYTES } from '../api/validate.ts'
import { certificateFlags, certificateMounts, certificateVolumes } from './certificates.ts'
import {
  CONFIG_FOLDER,
  configHash,
  containerPorts,
  DATA_FOLDER,
  hasHealthPort,
  KEY_FOLDER,
} from './config.ts'
import { xdpAdditions } from './xdp.ts'

/** UID of the image's user. It is numeric so that the kubelet can verify `runAsNonRoot`. */
const CONTAINER_UID = 10001
/** Command that runs Skep in the image. */
export const SKEP_COMMAND = ['node', '/app/skep.ts'] as const

export const CONTAINER_SECURITY = {
  allowPrivilegeEscalation: false,
  readOnlyRootFilesystem: true,
  runAsNonRoot: true,
  capabilities: { drop: ['ALL'] },
} as const

export const POD_SECURITY = {
  runAsNonRoot: true,
  runAsUser: CONTAINER_UID,
  runAsGroup: CONTAINER_UID,
  fsGroup: CONTAINER_UID,
  // Avoids a recursive chown of the volume at every start.
  fsGroupChangePolicy: 'OnRootMismatch',
  seccompProfile: { type: 'RuntimeDefault' },
} as const

const DEFAULT_CPU_REQUEST = '100m'

export const imageOf = ({ image }: ResolvedSpec): string => `${image.repository}:${image.tag}`

/** Returns the StatefulSet's pod template, with `sidecars` as additional containers. */
export const podTemplate = (
  resource: TrackerCluster,
  s: ResolvedSpec,
  sidecars: readonly object[],
): object => {
  const { name, annotations } = resource.metadata
  const restart = annotations?.[ANNOTATIONS.restart]
  return {
    metadata: {
      // The operator's labels come last so that user labels cannot remove a pod from its Services.
      labels: { ...s.pod.labels, ...standardLabels(name, 'replica') },
      annotations: {
        // Keeps the cluster autoscaler from evicting a voter just to scale down its node.
        'cluster-autoscaler.kubernetes.io/safe-to-evict': 'false',
        ...s.pod.annotations,
        [CONFIG_ANNOTATION]: configHash(s),
        ...(restart === undefined ? {} : { [ANNOTATIONS.restart]: restart }),
      },
    },
    spec: {
      ...schedulingConstraints(name, s),
      serviceAccountName: s.pod.serviceAccountName ?? serviceAccountName(name),
      automountServiceAccountToken: false,
      // Kubernetes' Service environment variables are disabled because they could be mistaken for Skep
      // options.
      enableServiceLinks: false,
      // If a DNS server's node fails, lookups of other replicas time out after about two seconds instead of
      // ten.
      dnsConfig: {
        options: [
          { name: 'timeout', value: '1' },
          { name: 'attempts', value: '2' },
        ],
      },
      terminationGracePeriodSeconds: s.pod.terminationGracePeriodSeconds,
      securityContext: POD_SECURITY,
      ...(s.image.pullSecrets.length === 0
        ? {}
        : { imagePullSecrets: s.image.pullSecrets.map((secret) => ({ name: secret })) }),
      containers: [trackerContainer(s), ...sidecars],
      volumes: [
        { name: 'config', configMap: { name: configMapName(name) } },
        {
          name: 'key',
          secret: {
            secretName: s.networkKey.secretName ?? keySecretName(name),
            // Readable only by the owner and the pod's fsGroup.
            defaultMode: 0o440,
            items: [{ key: s.networkKey.key, path: 'network.key' }],
          },
        },
        ...certificateVolumes(name, s),
        { name: 'tmp', emptyDir: { medium: 'Memory', sizeLimit: '16Mi' } },
      ],
    },
  }
}

const trackerContainer = (s: ResolvedSpec): object => {
  const { udp, http } = containerPorts(s)
  const xdp = xdpAdditions(s, CONTAINER_UID)
  return {
    name: 'tracker',
    image: imageOf(s),
    imagePullPolicy: s.image.pullPolicy,
    args: ['tracker', '--config', `${CONFIG_FOLDER}/$(POD_NAME).json`, ...certificateFlags(s), ...xdp.flags],
    env: [{ name: 'POD_NAME', valueFrom: { fieldRef: { fieldPath: 'metadata.name' } } }, ...xdp.env],
    ports: [
      { name: 'udp', containerPort: udp, protocol: 'UDP' },
      { name: 'http', containerPort: http, protocol: 'TCP' },
      ...(hasHealthPort(s) ? [{ name: 'health', containerPort: HEALTH_PORT, protocol: 'TCP' }] : []),
      { name: 'replica', containerPort: REPLICA_PORT, protocol: 'TCP' },
      ...(s.replicaTls.mode === 'off'
        ? []
        : [{ name: 'replica-tls', containerPort: REPLICA_TLS_PORT, protocol: 'TCP' }]),
      { name: 'control', containerPort: CONTROL_PORT, protocol: 'TCP' },
    ],
    resources: containerResources(s),
    securityContext: { ...CONTAINER_SECURITY, ...xdp.securityContext },
    // /livez succeeds while the replica waits to join, so that a waiting pod is not killed. The long startup
    // probe allows for log replay. Probes use a dedicated port, which an HTTP flood cannot delay.
    startupProbe: httpProbe(s, '/livez', { periodSeconds: 1, failureThreshold: 600, timeoutSeconds: 5 }),
    livenessProbe: httpProbe(s, '/livez', { periodSeconds: 10, failureThreshold: 6, timeoutSeconds: 5 }),
    readinessProbe: httpProbe(s, '/readyz', { periodSeconds: 1, failureThreshold: 3, timeoutSeconds: 2 }),
    // The preStop hook makes the replica transfer leadership and keep serving until load balancers stop
    // routing to it. Datagrams sent to a terminated pod are lost.
    lifecycle: {
      preStop: {
        exec: {
          command: [
            ...SKEP_COMMAND,
            'ctl',
            'drain',
            '--for',
            `${s.pod.drainSeconds}s`,
            '--network-key-file',
            `${KEY_FOLDER}/network.key`,
          ],
        },
      },
    },
    terminationMessagePolicy: 'FallbackToLogsOnError',
    volumeMounts: [
      { name: 'data', mountPath: DATA_FOLDER },
      { name: 'config', mountPath: CONFIG_FOLDER, readOnly: true },
      { name: 'key', mountPath: KEY_FOLDER, readOnly: true },
      ...certificateMounts(s),
      { name: 'tmp', mountPath: '/tmp' },
    ],
  }
}

const httpProbe = (s: ResolvedSpec, path: string, times: object): object => ({
  httpGet: { path, port: hasHealthPort(s) ? 'health' : 'http' },
  ...times,
})

/**
 * Returns the container's resources. The swarm table's memory is paged in lazily, so the request covers its
 * maximum size. CPU is requested too, because a container without a request is starved on a busy node and
 * misses heartbeats.
 */
const containerResources = (s: ResolvedSpec): object => {
  const memory = formatMebibytes((parseByteQuantity(s.memory) ?? 0) + PROCESS_OVERHEAD_BYTES)
  return {
    requests: { cpu: DEFAULT_CPU_REQUEST, memory, ...s.resources?.requests },
    ...(s.resources?.limits === undefined ? {} : { limits: s.resources.limits }),
  }
}

const schedulingConstraints = (cluster: string, s: ResolvedSpec): object => {
  const labelSelector = { matchLabels: selectorLabels(cluster, 'replica') }
  const antiAffinity = { topologyKey: 'kubernetes.io/hostname', labelSelector }
  const { nodes, zones } = s.topologySpread
  const spread = [
    ...(nodes === 'Preferred'
      ? [topologySpreadConstraint('kubernetes.io/hostname', 'ScheduleAnyway', labelSelector)]
      : []),
    ...(zones === 'Preferred'
      ? [topologySpreadConstraint('topology.kubernetes.io/zone', 'ScheduleAnyway', labelSelector)]
      : []),
    ...(zones === 'Required'
      ? [topologySpreadConstraint('topology.kubernetes.io/zone', 'DoNotSchedule', labelSelector)]
      : []),
  ]
  const affinity =
    s.pod.affinity ??
    (nodes === 'Required'
      ? { podAntiAffinity: { requiredDuringSchedulingIgnoredDuringExecution: [antiAffinity] } }
      : undefined)
  return {
    ...(s.hostNetwork ? { hostNetwork: true, dnsPolicy: 'ClusterFirstWithHostNet' } : {}),
    ...(spread.length === 0 ? {} : { topologySpreadConstraints: spread }),
    ...(affinity === undefined ? {} : { affinity }),
    ...(Object.keys(s.pod.nodeSelector).length === 0 ? {} : { nodeSelector: s.pod.nodeSelector }),
    ...(s.pod.tolerations.length === 0 ? {} : { tolerations: s.pod.tolerations }),
    ...(s.pod.priorityClassName === undefined ? {} : { priorityClassName: s.pod.priorityClassName }),
    ...(s.pod.runtimeClassName === undefined ? {} : { runtimeClassName: s.pod.runtimeClassName }),
  }
}

const topologySpreadConstraint = (
  topologyKey: string,
  whenUnsatisfiable: string,
  labelSelector: object,
): object => ({
  maxSkew: 1,
  topologyKey,
  whenUnsatisfiable,
  labelSelector,
})
