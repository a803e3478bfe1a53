// A dialog for injecting a fault to demonstrate failover. The fault expires by itself even if the browser is
// closed.

import { useState } from 'preact/hooks'
import { duration } from '../model/format.ts'
import { ConfirmButton } from './confirm-button.tsx'
import { call, reportOutcome } from './state/api.ts'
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
const KINDS = Object.keys(FAULTS) as Fault[]
const SECONDS = [10, 30, 60, 300] as const

export function InjectFault({ name }: { name: string }) {
  const [kind, setKind] = useState<Fault>('partition')
  const [seconds, setSeconds] = useState(30)
  const t = clusterMessages.value
  const inject = (): void => {
    const fault = { ...FAULTS[kind], durationMs: seconds * 1000 }
    const others = instances.value.filter((instance) => instance.name !== name)
    const all =
      'own' in fault
        ? [call('InjectFault', fault, name)]
        : others.map((other) => call('InjectFault', { ...fault, member: other.name }, name))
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
      {KINDS.map((faultKind) => (
        <label key={faultKind} class="switch">
          <input type="radio" name="fault" checked={faultKind === kind} onChange={() => setKind(faultKind)} />
          {t.faults[faultKind]}
        </label>
      ))}
      <label class="field">
        {t.duration}
        <select value={seconds} onChange={({ currentTarget }) => setSeconds(Number(currentTarget.value))}>
          {SECONDS.map((second) => (
            <option key={second} value={second}>
              {duration(second)}
            </option>
          ))}
        </select>
      </label>
    </ConfirmButton>
  )
}
