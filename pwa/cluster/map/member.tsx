// A member's card on the map: its role, the announces that arrive there, and its place in the log.

import { Icon } from '../../components/icon.tsx'
import type { Instance } from '../../model/cluster.ts'
import { entriesBehindOf } from '../../model/cluster-map.ts'
import { formatPercent } from '../../model/format.ts'
import { sumOf } from '../../model/history.ts'
import { routeToFragment } from '../../model/route.ts'
import { language } from '../../state/preferences.ts'
import { clusterMessages, formatMeasure, formatNumber } from '../state/language.ts'

type Props = {
  readonly one: Instance
  readonly members: readonly Instance[]
  /** The card's center. */
  readonly at: { readonly left: string; readonly top: string }
}

export function Member({ one, members, at }: Props) {
  const t = clusterMessages.value
  const { name, role, appliedIndex, announcesPerSecond: rate } = one
  const href = routeToFragment({ screen: 'cluster', part: 'replicas', selected: name })
  const label = <bdi title={name}>{name}</bdi>
  const totalRate = sumOf(members.map(({ announcesPerSecond }) => announcesPerSecond ?? 0))
  const catchUp = describeCatchUp(one, members)
  return (
    <li class={`member ${one.isSick ? 'sick' : role}`} data-member={name} data-role={role} style={at}>
      <span class="member-badge" aria-hidden="true">
        {one.isSick ? (
          <Icon name={role === 'lost' ? 'close' : 'trouble'} />
        ) : (
          one.number || <Icon name="cluster" />
        )}
      </span>
      <h3>{one.isAddressable ? <a href={href}>{label}</a> : label}</h3>
      <span class="role">{t.roles[role]}</span>
      <dl>
        <div class="announce-rate" style={{ '--share': `${(100 * (rate ?? 0)) / (totalRate || 1)}%` }}>
          <dt>{t.map.announces}</dt>
          <dd>{rate === null ? '–' : t.perSecond(formatMeasure(Math.round(10 * rate) / 10, {}))}</dd>
        </div>
        <div class="log-position" data-behind={catchUp !== null}>
          <dt>{catchUp ? t.map.log : t.map.applied}</dt>
          <dd>{catchUp ?? (appliedIndex === null ? '–' : formatNumber(appliedIndex))}</dd>
        </div>
      </dl>
    </li>
  )
}

/** Returns what a member still lacks, or null if it keeps up. */
function describeCatchUp(one: Instance, members: readonly Instance[]): string | null {
  const t = clusterMessages.value.map
  const snapshot = one.status?.raft?.transfers?.find(({ outgoing, totalBytes }) => !outgoing && totalBytes)
  if (snapshot)
    return t.snapshot(
      formatPercent(Number(snapshot.bytes ?? 0) / Number(snapshot.totalBytes), language.value),
    )
  const behind = entriesBehindOf(one, members)
  return behind > 0 ? t.behind(formatNumber(behind)) : null
}
