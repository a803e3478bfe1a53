// The controls of `skep demo` above the map: they cause and end faults, and show what the demo has measured.

import { DEMO_FAULTS, type DemoState, type Incident } from '@skep/wire/demo.ts'
import { useEffect, useState } from 'preact/hooks'
import { demoEn } from '../../locales/demo-en.ts'
import { demoEs } from '../../locales/demo-es.ts'
import { callDemo, watchDemo } from '../../state/demo.ts'
import { language } from '../../state/preferences.ts'
import { showToast } from '../../state/toast.ts'
import { formatNumber } from '../state/language.ts'
import { pollWhileVisible } from '../state/poll.ts'
import './demo.css'

const RECONNECT_DELAY_MS = 2000

function demoMessages() {
  return language.value === 'es' ? demoEs : demoEn
}

function formatTime(milliseconds: number): string {
  return milliseconds < 1000
    ? `${formatNumber(milliseconds)} ms`
    : `${formatNumber(milliseconds / 1000, 1)} s`
}

export function DemoPanel() {
  const t = demoMessages()
  const [state, setState] = useState<DemoState | 'connecting' | 'lost'>('connecting')
  useEffect(
    () =>
      pollWhileVisible(RECONNECT_DELAY_MS, (signal) =>
        watchDemo(setState, signal).catch(() => signal.aborted || setState('lost')),
      ),
    [],
  )
  return (
    <section class="demo" aria-label={t.title} aria-busy={state === 'connecting'}>
      {state === 'lost' && <p role="alert">{t.lost}</p>}
      {typeof state === 'object' && (
        <>
          <Controls {...state} />
          {/* The counter of the pause is outside the live region, which would otherwise never stop talking. */}
          <p role="status">{describe(state).join(' ')}</p>
          <Measurements incident={state.incident} />
          <p class="demo-facts">
            {[
              t.generated(formatNumber(state.generatedPeers)),
              ...(state.hasMulticast === null ? [] : [state.hasMulticast ? t.multicast : t.noMulticast]),
            ].join(' ')}
          </p>
        </>
      )}
    </section>
  )
}

function Controls({ replicas }: DemoState) {
  const t = demoMessages()
  const [target, setTarget] = useState('')
  const send = (action: string, replica: string): void => {
    callDemo('POST', replica === '' ? action : `${action}?replica=${replica}`).catch((error: Error) =>
      showToast({ text: error.message }),
    )
  }
  return (
    <div class="demo-controls">
      {DEMO_FAULTS.map((fault) => (
        <button
          key={fault}
          type="button"
          class={fault === 'kill' ? 'primary' : undefined}
          onClick={() => send(fault, target)}
        >
          {t.cause[fault]}
          <span class={fault === 'kill' ? undefined : 'demo-target'}> {target || t.theLeader}</span>
        </button>
      ))}
      <select aria-label={t.target} value={target} onChange={(event) => setTarget(event.currentTarget.value)}>
        <option value="">{t.leader}</option>
        {replicas.map(({ name }) => (
          <option key={name}>{name}</option>
        ))}
      </select>
      {replicas.map(
        ({ name, fault }) =>
          fault && (
            <button key={name} type="button" class="demo-recover" onClick={() => send('recover', name)}>
              {t.recover[fault](name)}
            </button>
          ),
      )}
    </div>
  )
}

/** Returns the sentences that tell what has happened. */
function describe({ replicas, incident, catchUp }: DemoState): string[] {
  const t = demoMessages()
  if (incident === null) return [t.invitation]
  const { fault, replica, wasLeader, outcome, peersBefore } = incident
  const sentences = [t.happened[fault](replica, wasLeader)]
  const hasQuorum = 2 * replicas.filter((each) => each.fault === null).length > replicas.length
  if (!hasQuorum) sentences.push(t.noQuorum)
  else if (outcome === null) sentences.push(t.waiting)
  else if (outcome.peersAfter === peersBefore) sentences.push(t.nothingLost)
  else sentences.push(t.peersLost(formatNumber(peersBefore - outcome.peersAfter)))
  for (const { name, isCatchingUp } of replicas) if (isCatchingUp) sentences.push(t.catchingUp(name))
  if (catchUp !== null)
    sentences.push(t.caughtUp(catchUp.replica, formatTime(catchUp.durationMs), catchUp.entries))
  return sentences
}

function Measurements({ incident }: { incident: Incident | null }) {
  const t = demoMessages()
  const outcome = incident?.outcome
  const rows = [
    [t.pause, incident && formatTime(incident.pauseMs)],
    [t.leaderAfter, outcome?.leader],
    [t.peersBefore, incident && formatNumber(incident.peersBefore)],
    [t.peersAfter, outcome && formatNumber(outcome.peersAfter)],
  ]
  return (
    <dl data-empty={incident === null}>
      {rows.map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value ?? '–'}</dd>
        </div>
      ))}
    </dl>
  )
}
