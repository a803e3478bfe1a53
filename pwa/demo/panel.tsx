// The controls of `skep demo` above the map: they cause and end faults, and show what the demo has measured.

import { DEMO_FAULTS, type DemoState, type Incident } from '@skep/wire/demo.ts'
import { useEffect, useState } from 'preact/hooks'
import { formatMeasure, formatNumber } from '../cluster/state/language.ts'
import { pollWhileVisible } from '../cluster/state/poll.ts'
import { demoEn } from '../locales/demo-en.ts'
import { demoEs } from '../locales/demo-es.ts'
import { language } from '../state/preferences.ts'
import { showToast } from '../state/toast.ts'
import { callDemo, watchDemo } from './api.ts'
import './demo.css'

const RECONNECT_DELAY_MS = 2000

function demoMessages() {
  return language.value === 'es' ? demoEs : demoEn
}

function formatSeconds(milliseconds: number): string {
  const [value, unit] = milliseconds < 1000 ? [milliseconds, 'millisecond'] : [milliseconds / 1000, 'second']
  return formatMeasure(value, { style: 'unit', unit, minimumSignificantDigits: unit === 'second' ? 2 : 1 })
}

export function DemoPanel() {
  const t = demoMessages()
  const [state, setState] = useState<DemoState | 'connecting' | 'lost'>('connecting')
  useEffect(
    () =>
      pollWhileVisible(RECONNECT_DELAY_MS, (signal) =>
        watchDemo(setState, signal).catch(() => setState('lost')),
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
          {state.incident && <Measurements {...state.incident} />}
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
          {t.cause[fault](target)}
        </button>
      ))}
      <select aria-label={t.target} value={target} onChange={(event) => setTarget(event.currentTarget.value)}>
        <option value="">{t.theLeader}</option>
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
    sentences.push(t.caughtUp(catchUp.replica, formatSeconds(catchUp.durationMs), catchUp.entries))
  return sentences
}

function Measurements({ pauseMs, peersBefore, outcome }: Incident) {
  const t = demoMessages()
  const rows = [
    [t.pause, formatSeconds(pauseMs)],
    [t.leaderAfter, outcome?.leader ?? '…'],
    [t.peersBefore, formatNumber(peersBefore)],
    [t.peersAfter, outcome ? formatNumber(outcome.peersAfter) : '…'],
  ]
  return (
    <dl>
      {rows.map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  )
}
