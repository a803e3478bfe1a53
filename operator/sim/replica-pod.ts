// What a replica's pod spec means for Kubernetes and for the tracker: whether the pod can be created,
// scheduled and mounted, and which options the tracker gets.

import type { ObjectOfKind } from '../api/clients.ts'
import { parseByteQuantity } from '../api/units.ts'
import type { ApiServer, JsonObject, StoredObject } from './api-server.ts'
import { MISSING } from './spec-fields.ts'

type PodSpec = NonNullable<ObjectOfKind<'Pod'>['spec']>

const NODE_MEMORY_MIB = 8192
/** Memory that the tracker needs beside a full table. */
const PROCESS_OVERHEAD_MIB = 256

function mebibytesOf(quantity: unknown): number {
  return Math.floor(parseByteQuantity(String(quantity))! / 2 ** 20)
}

export function trackerContainerOf(pod: StoredObject) {
  return (pod.spec as PodSpec).containers[0]!
}

/** Returns why the API server rejects pods with this spec, or ''. */
export function podCreationErrorOf(spec: JsonObject): string {
  const field = ['serviceAccountName', 'priorityClassName', 'runtimeClassName'].find(
    (name) => spec[name] === MISSING,
  )
  return field === undefined ? '' : `${field}: not found`
}

export function fitsOnNodes(pod: StoredObject): boolean {
  const { nodeSelector = {} } = pod.spec as PodSpec
  const requestedMiB = mebibytesOf(trackerContainerOf(pod).resources!.requests!.memory)
  return !(MISSING in nodeSelector) && requestedMiB <= NODE_MEMORY_MIB
}

/** Returns the contents of the files that a volume takes from a Secret. A missing one is undefined. */
export function secretFilesOf(apiServer: ApiServer, pod: StoredObject, volume: string) {
  const { secretName, items = [] } =
    (pod.spec as PodSpec).volumes!.find((v) => v.name === volume)!.secret ?? {}
  return items.map(({ key }) => apiServer.get('Secret', 'n', secretName!)?.data?.[key])
}

export function canMountVolumes(apiServer: ApiServer, pod: StoredObject): boolean {
  return (pod.spec as PodSpec).volumes!.every(({ name, configMap }) =>
    configMap
      ? apiServer.get('ConfigMap', 'n', configMap.name!) !== null
      : !secretFilesOf(apiServer, pod, name).includes(undefined),
  )
}

/** Returns the options of a tracker that starts in this pod now, or null if it has no configuration file. */
export function trackerOptionsOf(apiServer: ApiServer, pod: StoredObject): JsonObject | null {
  const file = apiServer.get('ConfigMap', 'n', 't-config')?.data?.[`${pod.metadata.name}.json`]
  const flags = trackerContainerOf(pod).args!.map((arg) => /^--([^=]+)=(.*)/.exec(arg)?.slice(1))
  return file === undefined ? null : { ...JSON.parse(file), ...Object.fromEntries(flags.filter((f) => !!f)) }
}

/** Returns the tracker's `--memory`, and the largest table that the pod's limit and its node can hold. */
export function memoryOf(pod: StoredObject, options: JsonObject) {
  const limit = trackerContainerOf(pod).resources!.limits?.memory
  const availableMiB = limit === undefined ? NODE_MEMORY_MIB : mebibytesOf(limit)
  return { memoryMiB: mebibytesOf(options.memory), fittingMiB: availableMiB - PROCESS_OVERHEAD_MIB }
}

/** True if the tracker listens on the ports to which the Services send. */
export function listensOnContainerPorts(pod: StoredObject, options: JsonObject): boolean {
  return trackerContainerOf(pod)
    .ports!.filter(({ name }) => name === 'udp' || name === 'http')
    .every(({ name, containerPort }) => Number(options[`${name}-port`]) === containerPort)
}
