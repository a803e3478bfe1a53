// A scrubbable timeline of leadership terms, with the duration of each failover.

import { useState } from 'preact/hooks'
import { type LeaderTerm, leaderTermAt, leaderTermsOf, mergeLeaderTerms } from '../model/leader-terms.ts'
import { language } from '../state/preferences.ts'
import { clusterMessages, formatNumber } from './state/language.ts'
import { connection, events, gatewayError, homeShard, instances, updatedAtMs } from './state/watch.ts'

/** Time span of the timeline, in milliseconds. */
const TIMELINE_SPAN_MS = 10 * 60_000
/** Number of slider steps. */
const SLIDER_STEPS = 600
/** Number of recent leader changes listed. */
const MAX_LISTED_TERMS = 5

export function Elections() {
  /** Slider steps back from the present. */
  const [cursorOffset, setCursorOffset] = useState(0)
  const t = clusterMessages.value
  const eventLogs = instances.value.map(
    ({ name, shard }) => (shard === homeShard.value && events.value.get(name)) || [],
  )
  // Each failed poll sets a new error, and so advances the timeline.
  const knownUntilMs = gatewayError.value && connection.value === 'lost' ? updatedAtMs.value : null
  const terms = mergeLeaderTerms(eventLogs.map(leaderTermsOf)).map((term) => ({
    ...term,
    to: term.to ?? knownUntilMs,
  }))
  if (terms.length === 0) return null
  const to = Math.max(Date.now(), terms.at(-1)!.from)
  const from = Math.max(to - TIMELINE_SPAN_MS, terms[0]!.from)
  const at = to - (cursorOffset / SLIDER_STEPS) * (to - from)
  const clock = (ms: number): string => new Date(ms).toLocaleTimeString(language.value, { hourCycle: 'h23' })
  const termAtCursor = leaderTermAt(terms, at)
  const description =
    termAtCursor === null
      ? (at >= (knownUntilMs ?? Infinity) ? t.unknownLeaderAt : t.noLeaderAt)(clock(at))
      : t.leaderAt(termAtCursor.leader, termAtCursor.term, clock(at))
  return (
    <section class="elections" aria-labelledby="elections">
      <h2 id="elections">{t.elections}</h2>
      <div class="timeline">
        {terms.map((leaderTerm) => (
          <TermBar key={leaderTerm.from} leaderTerm={leaderTerm} from={from} to={to} />
        ))}
        <input
          type="range"
          min={0}
          max={SLIDER_STEPS}
          value={SLIDER_STEPS - cursorOffset}
          aria-label={t.time}
          aria-valuetext={description}
          onInput={({ currentTarget }) => setCursorOffset(SLIDER_STEPS - Number(currentTarget.value))}
        />
      </div>
      <p class="timeline-caption">{description}</p>
      <ol class="election-list">
        {terms
          .slice(-MAX_LISTED_TERMS)
          .reverse()
          .map(({ leader, from: electedAt, gapMs, transferReason }) => (
            <li key={electedAt}>
              <time dateTime={new Date(electedAt).toISOString()}>{clock(electedAt)}</time>{' '}
              {gapMs === null
                ? t.becameLeader(leader)
                : t.electedAfter(leader, `${formatNumber(gapMs / 1000, 1)} s`)}
              {transferReason && (
                <>
                  {' '}
                  ({t.plannedTransfer}: <span lang="en">{transferReason}</span>)
                </>
              )}
            </li>
          ))}
      </ol>
    </section>
  )
}

function TermBar({ leaderTerm, from, to }: { leaderTerm: LeaderTerm; from: number; to: number }) {
  const startMs = Math.max(leaderTerm.from, from)
  const endMs = Math.min(leaderTerm.to ?? to, to)
  if (endMs <= startMs) return null
  const number = instances.value.find(({ name }) => name === leaderTerm.leader)?.number ?? 0
  return (
    <span
      class={`leader-term series${number % 4}`}
      style={{
        left: `${((startMs - from) / (to - from)) * 100}%`,
        width: `${((endMs - startMs) / (to - from)) * 100}%`,
      }}
    >
      {leaderTerm.leader}
    </span>
  )
}
