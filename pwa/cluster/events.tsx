// The event log of one replica, newest first: elections, membership changes, faults and the audit trail.

import { nameMatcher } from '@skep/wire/search.ts'
import { useState } from 'preact/hooks'
import { Icon } from '../components/icon.tsx'
import { Search } from '../components/search-field.tsx'
import { Select } from '../components/select.tsx'
import type { ClusterEvent } from '../model/leader-terms.ts'
import { routeToFragment } from '../model/route.ts'
import { language } from '../state/preferences.ts'
import { usePages } from './controls.tsx'
import { clusterMessages } from './state/language.ts'
import { clusterStatus, events, instances } from './state/watch.ts'

const PAGE_SIZE = 50
const WARNING_KIND_PATTERN = /lost|unreachable|failed|rejected|ignored|link bad|election delayed|fault/

export function Events({ selected }: { selected: string }) {
  const t = clusterMessages.value
  const name = selected || (clusterStatus.value.name ?? '')
  const [search, setSearch] = useState('')
  // A page starts at an event's number, so that new events do not shift it.
  const [newest, pager] = usePages(Infinity, `${name} ${search}`)
  const log = events.value.get(name)
  const matches = nameMatcher(search)
  const found = (log ?? [])
    .filter(
      (event) =>
        Number(event.number) <= newest && matches(`${event.kind} ${titleOf(event)} ${event.detail ?? ''}`),
    )
    .reverse()
  const names = instances.value.filter(({ isAddressable }) => isAddressable).map((one) => one.name)
  return (
    <>
      <search class="toolbar">
        <Search value={search} onText={setSearch} />
        <Select
          name={t.replica}
          value={name}
          choices={Object.fromEntries(names.map((each) => [each, t.seenBy(each)]))}
          onChange={(each) =>
            location.assign(routeToFragment({ screen: 'cluster', part: 'events', selected: each }))
          }
        />
      </search>
      {name && found.length === 0 && <p class="hint">{log ? t.noMatches : t.noEventsFrom(name)}</p>}
      <ol class="log events" aria-label={t.events}>
        {found.slice(0, PAGE_SIZE).map((event) => (
          <li key={event.number}>
            <time dateTime={event.at}>
              {new Date(event.at!).toLocaleString(language.value, {
                dateStyle: 'short',
                timeStyle: 'medium',
                hourCycle: 'h23',
              })}
            </time>
            <span>
              <b>
                {WARNING_KIND_PATTERN.test(event.kind!) && <Icon name="trouble" />} {titleOf(event)}
              </b>{' '}
              <span lang="en">{event.detail}</span>{' '}
              {event.kind !== 'audit' && event.term && <small>{`${t.term} ${event.term}`}</small>}
            </span>
          </li>
        ))}
      </ol>
      {pager(Number(found[PAGE_SIZE]?.number ?? Infinity))}
    </>
  )
}

function titleOf({ kind = '', memberName }: ClusterEvent): string {
  const titles: Record<string, string> = clusterMessages.value.eventKinds
  return `${titles[kind] ?? kind}${memberName ? `: ${memberName}` : ''}`
}
