// Shows the cluster's safety invariants, each with an icon and text for whether it was observed to hold.

import { INVARIANTS } from '../model/invariants.ts'
import { Icon } from '../components/icon.tsx'
import { clusterMessages } from './state/language.ts'
import { promises } from './state/watch.ts'

const ICONS = { kept: 'done', broken: 'trouble', unknown: 'pause' } as const

export function Invariants() {
  const w = clusterMessages.value
  const { verdicts } = promises.value
  return (
    <section aria-labelledby="promises">
      <h2 id="promises">{w.promises}</h2>
      <ul class="promises">
        {INVARIANTS.map((name) => (
          <li key={name} class={verdicts[name]}>
            <Icon name={ICONS[verdicts[name]]} />
            <span>{w.promised[name]}</span>
            <small>{w.verdicts[verdicts[name]]}</small>
          </li>
        ))}
      </ul>
    </section>
  )
}
