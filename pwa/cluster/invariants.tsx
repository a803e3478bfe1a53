// Shows the cluster's safety invariants, each with an icon and text for whether it was observed to hold.

import { Icon } from '../components/icon.tsx'
import { INVARIANTS } from '../model/invariants.ts'
import { clusterMessages } from './state/language.ts'
import { invariants } from './state/watch.ts'

const ICONS = { passed: 'done', failed: 'trouble', unknown: 'pause' } as const

export function Invariants() {
  const t = clusterMessages.value
  const { verdicts } = invariants.value
  return (
    <section aria-labelledby="promises">
      <h2 id="promises">{t.invariants}</h2>
      <ul class="invariants">
        {INVARIANTS.map((name) => (
          <li key={name} class={verdicts[name]}>
            <Icon name={ICONS[verdicts[name]]} />
            <span>{t.invariantNames[name]}</span>
            <small>{t.verdicts[verdicts[name]]}</small>
          </li>
        ))}
      </ul>
    </section>
  )
}
