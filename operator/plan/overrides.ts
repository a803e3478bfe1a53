// Decides which values of the spec the operator replaces, because replicas could not run with them. The API
// server cannot reject these: it sees neither the Secrets nor the replicas, and only a status that lags.

import { NETWORK_KEY_SECRET_ENTRY } from '../api/cluster-spec.ts'
import { withSpecDefaults } from '../api/defaults.ts'
import { networkKeySecretName } from '../api/names.ts'
import type { MountedSecrets, ObservedInputs, SpecOverride } from '../api/observed.ts'
import {
  type ConditionState,
  conditionState,
  type TrackerCluster,
  type TrackerClusterSpec,
} from '../api/types.ts'
import { formatMebibytes, parseByteQuantity } from '../api/units.ts'
import { memoryOverheadBytesOf } from '../api/validate.ts'
import { possibleTableBytesOf, tableBytesOf } from './capacity.ts'
import { type PlannerDecision, type PlannerView, waitDecision } from './view.ts'

/** The sizes of the table and the template are rounded up to this. */
const MIB = 2 ** 20

/** Returns the resource with the overrides' fields in its spec. */
export function withOverrides(cluster: TrackerCluster, overrides: readonly SpecOverride[]): TrackerCluster {
  return { ...cluster, spec: Object.assign({}, cluster.spec, ...overrides.map(({ fields }) => fields)) }
}

/** Returns the Degraded condition for the overrides that the user must resolve, or null if there are none. */
export function specNotAppliedCondition({ observed }: PlannerView): ConditionState | null {
  const problems = observed.overrides?.flatMap(({ problem }) => problem ?? []) ?? []
  return problems.length === 0 ? null : conditionState('True', 'SpecNotApplied', problems.join('; '))
}

/** Keeps a cluster with such overrides from counting as reconciled. They delay no other step. */
export function waitWhileSpecIsOverridden(v: PlannerView): PlannerDecision | null {
  const condition = specNotAppliedCondition(v)
  return condition && waitDecision(condition.reason, condition.message)
}

/** Gives pods at least the memory that the table has, or may have by the time that they start. */
export function memoryOverrides(observed: ObservedInputs): SpecOverride[] {
  const spec = withSpecDefaults(observed.trackerCluster.spec)
  const { memory, hibernated, resources } = spec
  const specBytes = parseByteQuantity(memory) ?? Number.POSITIVE_INFINITY
  const tableBytes = tableBytesOf(observed)
  const neededBytes = Math.max(tableBytes, possibleTableBytesOf(observed))
  const templateBytes = observed.statefulSet?.memoryBytes ?? specBytes
  // A raise waits for the end of a hibernation, because without pods it could not be taken back.
  if (hibernated && specBytes >= templateBytes + MIB && templateBytes >= tableBytes)
    return [{ fields: { memory: formatMebibytes(templateBytes) } }]
  if (neededBytes < specBytes + MIB) return []
  const needed = formatMebibytes(neededBytes)
  const fields = {
    memory: needed,
    ...(resources && {
      resources: withMemoryOfAtLeast(resources, neededBytes + memoryOverheadBytesOf(spec)),
    }),
  }
  const problem = `spec.memory of ${memory} is less than the table has, and it cannot shrink: set it to ${needed}, which the replicas keep`
  return [neededBytes > tableBytes ? { fields } : { fields, problem }]
}

type Resources = NonNullable<TrackerClusterSpec['resources']>

function withMemoryOfAtLeast(resources: Resources, bytes: number): Resources {
  const entries = Object.entries(resources).map(([kind, quantities]) => {
    const before = parseByteQuantity(String(quantities?.memory)) ?? bytes
    return [kind, before >= bytes ? quantities : { ...quantities, memory: formatMebibytes(bytes) }]
  })
  return Object.fromEntries(entries)
}

/** Gives a new replica a volume that is at least as large as the smallest one in use. */
export function storageOverrides({ spec, status }: TrackerCluster): SpecOverride[] {
  const size = status?.storageSize ?? '0'
  return parseByteQuantity(withSpecDefaults(spec).storage.size)! < parseByteQuantity(size)!
    ? [{ fields: { storage: { ...spec.storage, size } } }]
    : []
}

/**
 * Keeps the mounted network key unless replicas with the old and the new Secret accept each other. Both lists
 * have the active key first. `mountedKeys` is null if they are unknown. If the old Secret is gone, there is
 * nothing to keep.
 */
export function networkKeyOverrides(
  { metadata }: TrackerCluster,
  { secretName, key }: MountedSecrets['networkKey'],
  mountedKeys: readonly string[] | null,
  requested: { readonly secretName: string; readonly keys: readonly string[] },
): SpecOverride[] {
  const isShared = mountedKeys?.includes(requested.keys[0]!) && requested.keys.includes(mountedKeys[0]!)
  if (isShared || mountedKeys?.length === 0) return []
  const [finding, remedy] =
    mountedKeys === null
      ? ['cannot be compared with', 'Let the operator read both Secrets']
      : ['does not have', 'Copy its keys, and rotate them afterward']
  const isGenerated = secretName === networkKeySecretName(metadata.name) && key === NETWORK_KEY_SECRET_ENTRY
  return [
    {
      fields: { networkKey: isGenerated ? {} : { secretName, key } },
      problem: `spec.networkKey: Secret ${requested.secretName} ${finding} the key in use, so the replicas keep Secret ${secretName}. ${remedy}`,
    },
  ]
}

/**
 * Keeps the mounted certificate while the Secret that the spec names has this `error`. A generated one is not
 * reissued meanwhile, because the spec no longer has its names. Without one, `decideTlsMode` keeps TLS off.
 */
export function certificateOverrides(
  { spec: { tls } }: TrackerCluster,
  mountedName: string | undefined,
  error: string,
): SpecOverride[] {
  if (error === '' || [undefined, tls?.secretName].includes(mountedName)) return []
  return [
    {
      fields: { tls: { ...tls, secretName: mountedName } },
      problem: `spec.tls.secretName: Secret ${tls?.secretName} ${error}, so the replicas keep Secret ${mountedName}`,
    },
  ]
}
