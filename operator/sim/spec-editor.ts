// A user who changes any field of the spec at any moment, and often takes the change back soon after.

import { isDeepStrictEqual } from 'node:util'
import type { Random } from '@skep/testing/sim/random.ts'
import { NETWORK_KEY_SECRET_ENTRY } from '../api/cluster-spec.ts'
import { networkKeySecretName } from '../api/names.ts'
import type { TrackerCluster, TrackerClusterSpec } from '../api/types.ts'
import type { SimEnvironment } from './operator.ts'
import {
  fieldAt,
  isSpecAdmitted,
  USER_SECRETS,
  VALUES_BY_SPEC_FIELD,
  valuesOf,
  withField,
  withoutTemporaryValues,
} from './spec-fields.ts'

/** New values by field path. Undefined removes a field. */
type FieldChanges = Readonly<Record<string, unknown>>

const MEAN_MS_BETWEEN_EDITS = 20_000
/** A rollout of three replicas takes about this long. */
const MAX_REVERT_DELAY_MS = 40_000
/** Fields whose effect cannot be undone, or that a pod needs to start. Each run edits two of them. */
const RISKY_FIELDS = [
  'memory',
  'memory',
  'resources.limits',
  'storage.size',
  'networkKey.secretName',
  'tls.secretName',
  'options',
]

export class SimulatedSpecEditor {
  private readonly environment: SimEnvironment
  private readonly random: Random
  /** The fields that this run edits. They are few, so that the changes of one field overlap. */
  private readonly paths: readonly string[]
  private scheduled: { readonly atMs: number; readonly run: () => void }[] = []

  constructor(environment: SimEnvironment, random: Random) {
    this.environment = environment
    this.random = random
    this.paths = [
      ...random.shuffle(Object.keys(VALUES_BY_SPEC_FIELD)).slice(0, 5),
      ...random.shuffle([...RISKY_FIELDS]).slice(0, 2),
    ]
  }

  private get cluster(): TrackerCluster {
    return this.environment.apiServer.get('TrackerCluster', 'n', 't')!
  }

  /** Changes the fields, unless the API server rejects the result. Returns the changes that undo this. */
  setFields(changes: FieldChanges): FieldChanges {
    const { cluster } = this
    const entries = Object.entries(changes)
    const spec = entries.reduce((next, [path, value]) => withField(next, path, value), cluster.spec)
    if (isDeepStrictEqual(spec, cluster.spec)) return {}
    const isAdmitted = isSpecAdmitted(cluster, spec)
    const text = JSON.stringify(changes, (_, value) => value ?? null)
    this.environment.writeTraceLine(`SPEC ${text}${isAdmitted ? '' : ' is rejected'}`)
    if (!isAdmitted) return {}
    this.store(spec)
    return Object.fromEntries(entries.map(([path]) => [path, fieldAt(cluster.spec, path)]))
  }

  /** Runs once in each tick of the fault phase. */
  editAtRandom(tickMs: number): void {
    const { random } = this
    const { apiServer, faultInjection, nowMs } = this.environment
    const due = this.scheduled.filter(({ atMs }) => atMs <= nowMs())
    this.scheduled = this.scheduled.filter((action) => !due.includes(action))
    for (const { run } of due) run()
    // The simulation cannot restore a backup, so `restoreFrom` must come too late to have an effect.
    if (apiServer.get('StatefulSet', 'n', 't') === null || !random.chance(tickMs / MEAN_MS_BETWEEN_EDITS))
      return
    const paths = random.shuffle([...this.paths]).slice(0, random.between(1, 3))
    const undo = this.setFields(Object.fromEntries(paths.map((path) => [path, random.pick(valuesOf(path))])))
    const atMs = nowMs() + random.between(0, MAX_REVERT_DELAY_MS)
    if (random.chance(0.8)) this.scheduled.push({ atMs, run: () => this.setFields(undo) })
    if (faultInjection.refusedWrite !== null || !random.chance(0.3)) return
    // The status lags until the change has been taken back.
    faultInjection.refusedWrite = 'status'
    this.scheduled.push({ atMs, run: () => Object.assign(faultInjection, { refusedWrite: null }) })
  }

  removeTemporaryValues(): void {
    this.store(withoutTemporaryValues(this.cluster.spec))
  }

  /** Follows the operator's advice for a `spec.memory` that is less than the table has. */
  acceptTableSize(): void {
    this.setFields({ memory: this.cluster.status?.memory, 'resources.limits': undefined })
  }

  private store(spec: TrackerClusterSpec): void {
    const { apiServer } = this.environment
    const dataByName = {
      [USER_SECRETS.sameKey]: apiServer.get('Secret', 'n', networkKeySecretName('t'))?.data ?? {},
      [USER_SECRETS.otherKey]: { [NETWORK_KEY_SECRET_ENTRY]: btoa('o'.repeat(40)) },
      [USER_SECRETS.certificate]: { 'tls.crt': btoa('certificate'), 'tls.key': btoa('key') },
    }
    for (const [name, data] of Object.entries(dataByName))
      if (
        [spec.networkKey?.secretName, spec.tls?.secretName].includes(name) &&
        apiServer.get('Secret', 'n', name) === null
      )
        apiServer.create({ apiVersion: 'v1', kind: 'Secret', metadata: { name, namespace: 'n' }, data })
    apiServer.updateObject(apiServer.get('TrackerCluster', 'n', 't')!, { spec })
  }
}
