// Settings section that lists the user's agents: those paired on this origin, and links to agents that serve
// their own web UI on another origin. Pairing codes are not stored.

import { CONTROL_PORT } from '@skep/wire/agent/control-socket.ts'
import { readPairingCode } from '@skep/wire/agent/pairing.ts'
import { useEffect, useState } from 'preact/hooks'
import { Icon } from '../components/icon.tsx'
import { pairingCodeIn } from '../model/route.ts'
import { lazyMessages } from '../state/lazy-messages.ts'
import {
  agent,
  agentDisplayName,
  currentPairedAgent,
  isServedByTracker,
  listPairedAgents,
  pairWithCode,
  switchAgent,
} from '../state/store.ts'
import { type PairedAgent, read, remove, write } from '../storage/indexed-db.ts'

export function Agents() {
  const t = lazyMessages.value
  const [known, setKnown] = useState<readonly PairedAgent[]>([])
  const [origins, setOrigins] = useState<readonly string[]>([])
  const [entered, setEntered] = useState('')
  const [problem, setProblem] = useState('')
  const refresh = (): void => void listPairedAgents().then(setKnown)
  useEffect(refresh, [])
  useEffect(() => void savedOrigins().then(setOrigins), [])
  const saveOrigins = async (next: readonly string[]): Promise<void> => {
    setOrigins(next)
    await write('preferences', 'agents', next)
  }
  const add = async (event: Event): Promise<void> => {
    event.preventDefault()
    const text = entered.trim()
    const url = parseAgentUrl(text)
    const relayCode = parseRelayCode(text, url)
    // An agent behind a relay can be paired from here if this origin leads to a cluster.
    if (relayCode !== null && (isServedByTracker || agent.value?.cluster)) {
      const refused = await pairWithCode(relayCode)
      return setProblem(refused === null ? '' : t.pairingErrors[refused])
    }
    if (url === null || url.origin === location.origin) return setProblem(t.invalidAgentAddress)
    await saveOrigins([...new Set([...origins, url.origin])])
    // Keep the fragment, so that the other agent's web UI receives the pairing code.
    location.href = `${url.origin}${url.pathname}${url.hash}`
  }
  return (
    <form class="add" onSubmit={(event) => void add(event)}>
      <fieldset>
        <legend>{t.agents}</legend>
        <ul class="devices">
          {known.map((pairedAgent) => (
            <PairedAgentRow key={pairedAgent.id} pairedAgent={pairedAgent} onRemoved={refresh} />
          ))}
          {origins.map((origin) => (
            <OtherOriginRow
              key={origin}
              origin={origin}
              onRemove={() => void saveOrigins(origins.filter((other) => other !== origin))}
            />
          ))}
        </ul>
        {known.length > 1 && (
          <p>
            <a href="#/agents">{t.allAgents}</a>
          </p>
        )}
        <label>
          {t.agentAddress}
          <input
            value={entered}
            required
            inputMode="url"
            autocomplete="off"
            autocapitalize="off"
            spellcheck={false}
            onInput={({ currentTarget }) => setEntered(currentTarget.value)}
          />
        </label>
        <p class="problem" role="alert">
          {problem}
        </p>
        <button type="submit">{t.openAgent}</button>
      </fieldset>
    </form>
  )
}

/** An agent that is paired on this origin. */
function PairedAgentRow({ pairedAgent, onRemoved }: { pairedAgent: PairedAgent; onRemoved: () => void }) {
  const t = lazyMessages.value
  const name = agentDisplayName(pairedAgent)
  const isShown = pairedAgent.id === currentPairedAgent.value?.id
  return (
    <li>
      <span>
        <bdi>{name}</bdi>
        {isShown ? <small>{t.currentAgent}</small> : null}
      </span>
      {isShown ? null : (
        <span class="actions">
          <button
            type="button"
            aria-label={`${t.show}: ${name}`}
            onClick={() => void switchAgent(pairedAgent.id)}
          >
            {t.show}
          </button>
          <button
            type="button"
            class="icon-button"
            aria-label={`${t.remove}: ${name}`}
            onClick={() => void remove('agents', pairedAgent.id).then(onRemoved)}
          >
            <Icon name="remove" />
          </button>
        </span>
      )}
    </li>
  )
}

/** A link to an agent on another origin. */
const OtherOriginRow = ({ origin, onRemove }: { origin: string; onRemove: () => void }) => (
  <li>
    <a href={origin}>{origin.replace(/^https?:\/\//, '')}</a>
    <button
      type="button"
      class="icon-button"
      aria-label={`${lazyMessages.value.remove}: ${origin}`}
      onClick={onRemove}
    >
      <Icon name="remove" />
    </button>
  </li>
)

/**
 * Parses `nas`, `192.168.1.5:5550` or the URL that `skep agent pair` prints. Returns null if the text is
 * invalid.
 */
function parseAgentUrl(text: string): URL | null {
  const hasScheme = /^https?:\/\//i.test(text)
  const url = URL.parse(hasScheme ? text : `http://${text}`)
  if (url !== null && !hasScheme && url.port === '') url.port = String(CONTROL_PORT)
  return url
}

const savedOrigins = async (): Promise<string[]> => ((await read('preferences', 'agents')) as string[]) ?? []

/** Returns the pairing code of an agent behind a relay, from typed text or its URL, or null. */
function parseRelayCode(text: string, url: URL | null): string | null {
  if (isServedByTracker && readPairingCode(text) !== null) return text
  const code = url === null ? null : pairingCodeIn(url.hash)
  return code?.includes('.') ? code : null
}
