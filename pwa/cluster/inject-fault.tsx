// A dialog for injecting a fault to demonstrate failover. The fault expires by itself even if the browser is
// closed.

import type { InjectFaultRequestJson } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { useState } from 'preact/hooks'
import { ConfirmButton } from '../components/confirm-button.tsx'
import type { Instance } from '../model/cluster.ts'
import { formatDuration } from '../model/format.ts'
import { OutageWarning } from './health.tsx'
import { changeCluster, reportOutcome } from './state/api.ts'
import { clusterMessages } from './state/language.ts'

/**
 * `InjectFault` parameters. Those with `own` affect the replica itself, and the others affect its links to
 * all other replicas.
 */
const FAULTS = {
  pause: { own: 'OWN_FAULT_PAUSE' },
  slowDisk: { own: 'OWN_FAULT_SLOW_DISK', delayMs: 500 },
  partition: { cut: 'CUT_BOTH' },
  slowNetwork: { delayMs: 500 },
  packetLoss: { loss: 0.33 },
} as const
type Fault = keyof typeof FAULTS
const FAULT_KINDS = Object.keys(FAULTS) as Fault[]
const FAULT_DURATIONS_SECONDS = [10, 30, 60, 300] as const

/** Returns a line for each kind of active fault, with its remaining time. */
export function describeInjectedFaults(faults: readonly InjectFaultRequestJson[]): string[] {
  const t = clusterMessages.value
  return [...Map.groupBy(faults, kindOf)].map(([kind, group]) => {
    const members = group
      .flatMap(({ member }) => member ?? [])
      .sort()
      .join(', ')
    const seconds = Math.ceil(Math.max(...group.map(({ durationMs = 0 }) => durationMs)) / 1000)
    const time = seconds < 60 ? `${seconds} s` : `${Math.floor(seconds / 60)} min ${seconds % 60} s`
    return `${t.activeFaults[kind]}${members && ` (${members})`}, ${t.left(time)}`
  })
}

function kindOf({ own, cut, loss }: InjectFaultRequestJson): Fault {
  if (own) return own === FAULTS.pause.own ? 'pause' : 'slowDisk'
  return cut ? 'partition' : loss ? 'packetLoss' : 'slowNetwork'
}

export function InjectFault(instance: Instance) {
  const { name, status } = instance
  const others = status?.raft?.members?.filter(({ self }) => !self) ?? []
  // A frozen thread cannot be told to continue.
  const endable = status?.injectedFaults?.filter((fault) => kindOf(fault) !== 'pause') ?? []
  // A single replica has no links that a network fault could affect.
  const kinds = FAULT_KINDS.filter((each) => others.length > 0 || 'own' in FAULTS[each])
  const [chosen, setKind] = useState<Fault>('partition')
  const kind = kinds.includes(chosen) ? chosen : 'pause'
  const [seconds, setSeconds] = useState(30)
  const t = clusterMessages.value
  const send = (faults: readonly object[], durationMs: number) =>
    Promise.all(faults.map((fault) => changeCluster('InjectFault', { ...fault, durationMs }, name)))
  const inject = (): void => {
    const fault = FAULTS[kind]
    const faults = 'own' in fault ? [fault] : others.map((other) => ({ ...fault, member: other.name }))
    reportOutcome(send(faults, seconds * 1000), t.failed(name))
  }
  if (endable.length > 0)
    return (
      <button type="button" class="primary" onClick={() => reportOutcome(send(endable, 0), t.faultEnded)}>
        {t.endFault}
      </button>
    )
  return (
    <ConfirmButton
      icon="trouble"
      name={t.injectFault}
      question={t.injectFaultQuestion(name)}
      text={t.injectFaultText}
      onConfirm={inject}
    >
      {kinds.map((faultKind) => (
        <label key={faultKind} class="switch">
          <input type="radio" name="fault" checked={faultKind === kind} onChange={() => setKind(faultKind)} />
          {t.faults[faultKind]}
        </label>
      ))}
      <label class="field">
        {t.duration}
        <select value={seconds} onChange={({ currentTarget }) => setSeconds(Number(currentTarget.value))}>
          {FAULT_DURATIONS_SECONDS.map((duration) => (
            <option key={duration} value={duration}>
              {formatDuration(duration)}
            </option>
          ))}
        </select>
      </label>
      {(kind === 'pause' || kind === 'partition') && <OutageWarning {...instance} />}
    </ConfirmButton>
  )
}
