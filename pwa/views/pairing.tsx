// The screen for pairing this browser with an agent, by code or token.

import { readPairingCode } from '@skep/wire/agent/pairing.ts'
import { useState } from 'preact/hooks'
import { messages } from '../state/preferences.ts'
import { pair, pairWithCode, refusal, triedCode } from '../state/store.ts'
import '../styles/screens.css'

/** Matches an access token, which is longer than any pairing code. */
const TOKEN = /^[\w-]{32,}$/

export function Pairing() {
  const w = messages.value
  const [said, setInput] = useState(refusal.value === 'unreachable' ? triedCode.value : '')
  const submit = (event: Event): void => {
    event.preventDefault()
    const text = said.trim()
    refusal.value = null
    if (TOKEN.test(text)) void pair({ id: 'own', name: '', token: text })
    else if (readPairingCode(text) === null) refusal.value = 'wrong'
    else void pairWithCode(text)
  }
  return (
    <form class="add" aria-labelledby="title" onSubmit={submit}>
      <h1 id="title">{w.pairTitle}</h1>
      <p>{w.pairText}</p>
      <label>
        {w.code}
        <input
          class="typed-code"
          value={said}
          required
          autocomplete="off"
          autocapitalize="characters"
          spellcheck={false}
          aria-describedby="problem"
          onInput={({ currentTarget }) => setInput(currentTarget.value)}
        />
      </label>
      <p id="problem" class="problem" role="alert">
        {refusal.value === null ? '' : w.pairProblems[refusal.value]}
      </p>
      <button type="submit" class="main">
        {w.connect}
      </button>
    </form>
  )
}
