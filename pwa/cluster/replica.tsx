// The screen for one replica: its configuration and actions, including fault injection.

import { useRef, useState } from 'preact/hooks'
import type { Instance } from '../model/cluster.ts'
import { bytes, duration } from '../model/format.ts'
import { Icon } from '../components/icon.tsx'
import { language, messages } from '../state/preferences.ts'
import { call, reportOutcome } from './state/api.ts'
import { InjectFault } from './inject-fault.tsx'
import { clusterMessages, number } from './state/language.ts'
import { Setup } from './setup.tsx'
import { ConfirmButton } from './confirm-button.tsx'
import { instances } from './state/watch.ts'

export function Replica({ name }: { name: string }) {
  const w = clusterMessages.value
  const now = instances.value.find((each) => each.name === name)
  /** The last successful status, so that one missed poll does not unmount a form that is being edited. */
  const lastKnown = useRef<Instance | undefined>(undefined)
  if (now?.status) lastKnown.current = now
  const one = lastKnown.current
  const status = one?.status ?? null
  return (
    <article class="cluster replica" aria-labelledby="title">
      <div class="top">
        <a class="round back" href="#/cluster" aria-label={messages.value.back}>
          <Icon name="back" />
        </a>
        <h1 id="title">
          <bdi>{name}</bdi>
        </h1>
      </div>
      <p class="facts" role="status" aria-busy={now === undefined}>
        {now === undefined ? messages.value.connecting : w.roles[now.role]}
      </p>
      {[one?.role === 'stopped' ? '' : (status?.notReady ?? ''), ...(status?.warnings ?? [])]
        .filter((text) => text !== '')
        .map((text) => (
          <p key={text} class="note">
            {text}
          </p>
        ))}
      {status !== null && one?.role === 'stopped' ? (
        <>
          <div class="actions">
            <button
              type="button"
              class="main"
              onClick={() => reportOutcome(call('Start', {}, name), w.started(name))}
            >
              <Icon name="resume" /> {w.start}
            </button>
          </div>
          <h2>{w.configuration}</h2>
          <Setup name={name} number={one.number} />
        </>
      ) : status === null || one?.role === 'starting' ? null : (
        <>
          <div class="actions">
            {one?.role === 'leader' && instances.value.length > 1 ? (
              <button
                type="button"
                onClick={() => reportOutcome(call('TransferLeadership', {}, name), w.handedOverNow(name))}
              >
                <Icon name="share" /> {w.handOver}
              </button>
            ) : null}
            <InjectFault name={name} />
            <Stop name={name} />
          </div>
          <h2>{w.configuration}</h2>
          <Configuration name={name} />
        </>
      )}
    </article>
  )
}

function Stop({ name }: { name: string }) {
  const w = clusterMessages.value
  const [keepControl, setKeepControl] = useState(true)
  return (
    <ConfirmButton
      icon="pause"
      name={w.stop}
      question={w.stopQuestion(name)}
      text={w.stopText}
      act={() => reportOutcome(call('Stop', { keepControl }, name), w.stopped(name))}
    >
      {[true, false].map((each) => (
        <label key={String(each)} class="switch">
          <input
            type="radio"
            name="stop"
            checked={each === keepControl}
            onChange={() => setKeepControl(each)}
          />
          {each ? w.stopStay : w.stopEnd}
        </label>
      ))}
    </ConfirmButton>
  )
}

function Configuration({ name }: { name: string }) {
  const w = clusterMessages.value
  const one = instances.value.find((each) => each.name === name)
  const status = one?.status
  if (!one || !status) return null
  const locale = language.value
  const rows: readonly (readonly [string, string])[] = [
    [w.number, String(one.number)],
    [w.addresses, (status.hosts ?? []).join(', ')],
    [w.udpPort, String(status.udpPort ?? '–')],
    [w.httpPort, String(status.httpPort ?? '–')],
    [w.uptime, duration(status.uptimeSeconds ?? 0)],
    [messages.value.version, one.version],
    [w.torrents, number(Number(status.table?.torrents ?? 0))],
    [w.peers, number(Number(status.table?.peers ?? 0))],
    [w.freeSpace, bytes(Number(status.disk?.freeBytes ?? 0), locale)],
    ['ID', one.id],
    [w.clusterId, status.raft?.clusterId ?? ''],
  ]
  return (
    <dl class="configuration">
      {rows.map(([title, value]) => (
        <div key={title}>
          <dt>{title}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  )
}
