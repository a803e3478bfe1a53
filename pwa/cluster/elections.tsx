// A scrubbable timeline of leadership terms, with the duration of each failover.

import { useState } from 'preact/hooks'
import { type LeaderTerm, leaderTermAt, leaderTermsOf, mergeLeaderTerms } from '../model/elections.ts'
import { language } from '../state/preferences.ts'
import { clusterMessages, number } from './state/language.ts'
import { events, instances } from './state/watch.ts'

/** Time span of the timeline, in milliseconds. */
const SHOWN_MS = 10 * 60_000
/** Number of slider steps. */
const STEPS = 600
/** Number of recent leader changes listed. */
const LISTED = 5

export function Elections() {
  /** Slider steps back from the present. */
  const [back, setBack] = useState(0)
  const w = clusterMessages.value
  const eventLogs = [...events.value.values()]
  // Subscribe to this signal so that the timeline advances on every poll.
  instances.value
  const terms = mergeLeaderTerms(eventLogs.map(leaderTermsOf))
  if (terms.length === 0) return null
  const to = Math.max(Date.now(), terms.at(-1)!.from)
  const from = Math.max(to - SHOWN_MS, terms[0]!.from)
  const at = to - (back / STEPS) * (to - from)
  const clock = (ms: number): string => new Date(ms).toLocaleTimeString(language.value)
  const then = leaderTermAt(terms, at)
  const description = then === null ? w.noneLed(clock(at)) : w.led(then.leader, then.term, clock(at))
  return (
    <section class="elections" aria-labelledby="elections">
      <h2 id="elections">{w.elections}</h2>
      <div class="line">
        {terms.map((reign) => (
          <Span key={reign.from} reign={reign} from={from} to={to} />
        ))}
        <input
          type="range"
          min={0}
          max={STEPS}
          value={STEPS - back}
          aria-label={w.moment}
          aria-valuetext={description}
          onInput={({ currentTarget }) => setBack(STEPS - Number(currentTarget.value))}
        />
      </div>
      <p class="then">{description}</p>
      <ol class="changes">
        {terms
          .slice(-LISTED)
          .reverse()
          .map(({ leader, from: began, gapMs }) => (
            <li key={began}>
              <time dateTime={new Date(began).toISOString()}>{clock(began)}</time>{' '}
              {gapMs === null ? w.handedOver(leader) : w.tookOver(leader, `${number(gapMs / 1000, 1)} s`)}
            </li>
          ))}
      </ol>
    </section>
  )
}

function Span({ reign, from, to }: { reign: LeaderTerm; from: number; to: number }) {
  const begins = Math.max(reign.from, from)
  const ends = Math.min(reign.to ?? to, to)
  if (ends <= begins) return null
  const number = instances.value.find(({ name }) => name === reign.leader)?.number ?? 0
  return (
    <span
      class={`reign of${number % 4}`}
      style={{
        left: `${((begins - from) / (to - from)) * 100}%`,
        width: `${((ends - begins) / (to - from)) * 100}%`,
      }}
    >
      {reign.leader}
    </span>
  )
}
