// The screen for pairing this browser with an agent, by code or token.

import { readPairingCode } from '@skep/wire/agent/pairing.ts'
import { useState } from 'preact/hooks'
import { lazyMessages } from '../state/lazy-messages.ts'
import { lastTriedPairingCode, pair, pairWithCode, rejectionReason } from '../state/store.ts'
import '../styles/screens.css'

/** Matches an access token, which is longer than any pairing code. */
const TOKEN_PATTERN = /^[\w-]{32,}$/

export function Pairing() {
  const t = lazyMessages.value
  const [entered, setEntered] = useState(
    rejectionReason.value === 'unreachable' ? lastTriedPairingCode.value : '',
  )
  const submit = (event: Event): void => {
    event.preventDefault()
    const text = entered.trim()
    rejectionReason.value = null
    if (TOKEN_PATTERN.test(text)) void pair({ id: 'own', name: '', token: text })
    else if (readPairingCode(text) === null) rejectionReason.value = 'wrong'
    else void pairWithCode(text)
  }
  return (
    <form class="add" aria-labelledby="title" onSubmit={submit}>
      <h1 id="title">{t.pairTitle}</h1>
      <p>{t.pairText}</p>
      <label>
        {t.pairingCode}
        <input
          class="code-input"
          value={entered}
          required
          autocomplete="off"
          autocapitalize="characters"
          spellcheck={false}
          aria-describedby="problem"
          onInput={({ currentTarget }) => setEntered(currentTarget.value)}
        />
      </label>
      <p id="problem" class="problem" role="alert">
        {rejectionReason.value === null ? '' : t.pairingErrors[rejectionReason.value]}
      </p>
      <button type="submit" class="primary">
        {t.connect}
      </button>
    </form>
  )
}
