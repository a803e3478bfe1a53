// A dialog for injecting a fault to demonstrate failover. The fault expires by itself even if the browser is
// closed.

import { useState } from 'preact/hooks'
import { ConfirmButton } from '../components/confirm-button.tsx'
import { formatDuration } from '../model/format.ts'
import { OutageWarning } from './health.tsx'
import { callClusterApi, reportOutcome } from './state/api.ts'
import { clusterMessages } from './state/language.ts'
import { instances } from './state/watch.ts'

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

export function InjectFault({ name }: { name: string }) {
  const others = instances.value.filter((instance) => instance.name !== name)
  // A single replica has no links that a network fault could affect.
  const kinds = FAULT_KINDS.filter((each) => others.length > 0 || 'own' in FAULTS[each])
  const [chosen, setKind] = useState<Fault>('partition')
  const kind = kinds.includes(chosen) ? chosen : 'pause'
  const [seconds, setSeconds] = useState(30)
  const t = clusterMessages.value
  const inject = (): void => {
    const fault = { ...FAULTS[kind], durationMs: seconds * 1000 }
    const all =
      'own' in fault
        ? [callClusterApi('InjectFault', fault, name)]
        : others.map((other) => callClusterApi('InjectFault', { ...fault, member: other.name }, name))
    reportOutcome(Promise.all(all), t.failed(name))
  }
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
      {(kind === 'pause' || kind === 'partition') && <OutageWarning name={name} />}
    </ConfirmButton>
  )
}
