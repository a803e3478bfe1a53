// Decides which values of the spec the operator replaces, because replicas could not run with them. The API
// server cannot reject these: it sees neither the Secrets nor the replicas, and only a status that lags.

import { NETWORK_KEY_SECRET_ENTRY } from '../api/cluster-spec.ts'
import { withSpecDefaults } from '../api/defaults.ts'
import { certificateSecretName, networkKeySecretName } from '../api/names.ts'
import type { MountedSecrets, ObservedInputs, SpecOverride } from '../api/observed.ts'
import type { TrackerCluster, TrackerClusterSpec } from '../api/types.ts'
import { formatMebibytes, parseByteQuantity } from '../api/units.ts'
import { possibleTableBytesOf, tableBytesOf } from './capacity.ts'
import { type PlannerDecision, type PlannerView, waitDecision } from './view.ts'

/** The sizes of the table and the template are rounded up to this. */
const MIB = 2 ** 20

/** Returns the resource with the overrides' fields in its spec. */
export function withOverrides(cluster: TrackerCluster, overrides: readonly SpecOverride[]): TrackerCluster {
  return { ...cluster, spec: Object.assign({}, cluster.spec, ...overrides.map(({ fields }) => fields)) }
}

/** Reports the overrides that the user must resolve. They delay no other step. */
export function waitWhileSpecIsOverridden({ observed }: PlannerView): PlannerDecision | null {
  const problems = observed.overrides?.flatMap(({ problem }) => problem ?? []) ?? []
  return problems.length === 0 ? null : waitDecision('SpecNotApplied', problems.join('; '))
}

/** Gives pods at least the memory that the table has, or may have by the time that they start. */
export function memoryOverrides(observed: ObservedInputs): SpecOverride[] {
  const { memory, hibernated, resources } = withSpecDefaults(observed.trackerCluster.spec)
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
    ...(resources && { resources: raisedBy(resources, neededBytes - specBytes) }),
  }
  const problem = `spec.memory of ${memory} is less than the table has, and it cannot shrink: set it to ${needed}, which the replicas keep`
  return [neededBytes > tableBytes ? { fields } : { fields, problem }]
}

type Resources = NonNullable<TrackerClusterSpec['resources']>

function raisedBy(resources: Resources, bytes: number): Resources {
  const entries = Object.entries(resources).map(([kind, quantities]) => {
    const before = parseByteQuantity(String(quantities?.memory))
    return [kind, before === null ? quantities : { ...quantities, memory: formatMebibytes(before + bytes) }]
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
 * have the active key first. If the old Secret is gone, there is nothing to keep.
 */
export function networkKeyOverrides(
  { metadata }: TrackerCluster,
  { secretName, key }: MountedSecrets['networkKey'],
  mountedKeys: readonly string[],
  requested: { readonly secretName: string; readonly keys: readonly string[] },
): SpecOverride[] {
  const isShared = requested.keys.includes(mountedKeys[0]!) && mountedKeys.includes(requested.keys[0]!)
  if (isShared || mountedKeys.length === 0) return []
  const isGenerated = secretName === networkKeySecretName(metadata.name) && key === NETWORK_KEY_SECRET_ENTRY
  return [
    {
      fields: { networkKey: isGenerated ? {} : { secretName, key } },
      problem: `spec.networkKey: Secret ${requested.secretName} does not have the key in use, so the replicas keep Secret ${secretName}. Copy its keys, and rotate them afterward`,
    },
  ]
}

/** Keeps the mounted certificate while the Secret that the spec names has this `error`. */
export function certificateOverrides(
  { metadata, spec: { tls } }: TrackerCluster,
  mountedName: string | undefined,
  error: string,
): SpecOverride[] {
  if (error === '' || [undefined, tls?.secretName].includes(mountedName)) return []
  const secretName = mountedName === certificateSecretName(metadata.name) ? undefined : mountedName
  return [
    {
      fields: { tls: { ...tls, mode: tls?.mode ?? 'optional', secretName } },
      problem: `spec.tls.secretName: Secret ${tls?.secretName} ${error}, so the replicas keep Secret ${mountedName}`,
    },
  ]
}
