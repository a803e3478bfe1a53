// Simulates the admission control of a managed cluster: a mutating policy, and writes that a policy refuses.
// The test cluster's webhook uses the same mutation.

import type { KubeObject } from '../api/clients.ts'

/** The kinds of write that the operator makes, to the API server or to a replica. */
export const WRITE_KINDS = [
  'apply ConfigMap',
  'apply Secret',
  'apply ServiceAccount',
  'apply Service',
  'apply PodDisruptionBudget',
  'apply StatefulSet',
  'apply PersistentVolumeClaim',
  'apply Job',
  'patch TrackerCluster',
  'patch PersistentVolumeClaim',
  'delete Service',
  'delete StatefulSet',
  'delete PersistentVolumeClaim',
  'delete Pod',
  'delete Job',
  'evict',
  'status',
  'promote',
  'demote',
  'remove',
  'transfer',
] as const
export type WriteKind = (typeof WRITE_KINDS)[number]

export const REFUSAL_REASON = 'denied by a policy'

type Container = {
  readonly name: string
  readonly image: string
  readonly env?: readonly { readonly name: string; readonly value?: string }[]
  readonly resources?: { readonly requests?: object }
}
type PodSpec = {
  readonly containers: readonly Container[]
  readonly initContainers?: readonly Container[]
  readonly restartPolicy?: string
}

const INJECTED_VARIABLE = { name: 'CLUSTER_REGION', value: 'test' }
const INJECTED_CONTAINER = {
  name: 'injected',
  // This image is on the test cluster's nodes, and its program ends at SIGTERM.
  image: 'localhost/coredns:1',
  args: ['-dns.port=5353'],
  securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ['ALL'] } },
}

/** Raises CPU requests, adds a variable and a container, and rewrites the registry. It is idempotent. */
function mutatePodSpec(spec: PodSpec): PodSpec {
  const mutate = (containers: readonly Container[] = []): Container[] =>
    containers
      .filter(({ name }) => name !== INJECTED_CONTAINER.name)
      .map((container) => ({
        ...container,
        image: container.image.replace(/^registry\.example\//, 'localhost/'),
        env: [
          INJECTED_VARIABLE,
          ...(container.env ?? []).filter(({ name }) => name !== INJECTED_VARIABLE.name),
        ],
        resources: { ...container.resources, requests: { ...container.resources?.requests, cpu: '250m' } },
      }))
  const [containers, initContainers] = [mutate(spec.containers), mutate(spec.initContainers)]
  // A pod that runs to completion needs a sidecar that Kubernetes stops.
  const sidecar = { ...INJECTED_CONTAINER, restartPolicy: 'Always' }
  return spec.restartPolicy === 'Never'
    ? { ...spec, containers, initContainers: [...initContainers, sidecar] }
    : { ...spec, containers: [...containers, INJECTED_CONTAINER], initContainers }
}

/** Returns the object with `mutatePodSpec` applied to its pod spec, if it has one at any depth. */
export function mutateObject<O extends Pick<KubeObject, 'spec'>>(object: O): O {
  const { spec } = object
  if (spec?.containers) return { ...object, spec: mutatePodSpec(spec as PodSpec) }
  const key = ['template', 'jobTemplate'].find((name) => spec?.[name])
  return key === undefined ? object : { ...object, spec: { ...spec, [key]: mutateObject(spec![key] as O) } }
}
