// The labels, rate limits and seeding goal of one or more torrents.

import type { TorrentRow } from '@skep/wire/agent/control.ts'
import type { GoalOverrides, SeedingGoal } from '@skep/wire/agent/control-fields.ts'
import { effectiveGoal } from '@skep/wire/agent/seeding.ts'
import { useEffect, useState } from 'preact/hooks'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { query, send, showCommandError } from '../../state/outbox.ts'
import { Switch } from '../switch.tsx'
import { LimitFields } from './fields.tsx'
import { GoalForm } from './goal.tsx'
import { Labels } from './labels.tsx'

type Props = { readonly rows: readonly TorrentRow[] }

export function TorrentOptions({ rows }: Props) {
  const torrents = rows.map(({ infoHash }) => infoHash)
  const commonLimit = (limit: 'downLimit' | 'upLimit') =>
    rows.every((row) => row[limit] === rows[0]![limit]) ? rows[0]![limit] : undefined
  return (
    <>
      <Labels torrents={torrents} labels={[...new Set(rows.flatMap(({ labels }) => labels))].sort()} />
      <LimitFields
        limits={{ down: commonLimit('downLimit'), up: commonLimit('upLimit') }}
        onChange={(changed) => send({ command: 'limit', torrents, ...changed })}
      />
      {rows[0]!.goal !== undefined && <OwnGoal rows={rows} />}
    </>
  )
}

function OwnGoal({ rows }: Props) {
  const own = rows.find(({ goal }) => Object.keys(goal).length > 0)?.goal
  const [isOn, setOn] = useState(own !== undefined)
  const [globalGoal, setGlobalGoal] = useState<SeedingGoal | null>(null)
  useEffect(() => {
    if (isOn)
      query({ command: 'settings' }).then((settings) => setGlobalGoal(settings.seedingGoal), showCommandError)
  }, [isOn])
  const save = (goal: GoalOverrides) =>
    send({ command: 'set-goal', torrents: rows.map(({ infoHash }) => infoHash), goal })
  const toggle = (on: boolean): void => {
    setOn(on)
    if (!on) save({}).catch(showCommandError)
  }
  return (
    <>
      <Switch name={lazyMessages.value.ownGoal} on={isOn} onChange={toggle} />
      {isOn && globalGoal && (
        <GoalForm goal={effectiveGoal(globalGoal, rows[0]!.trackerGoal, own ?? {})} onSave={save} />
      )}
    </>
  )
}
