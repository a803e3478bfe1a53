// Shows the cluster screen, or a sign-in form if there is no valid cluster token.

import { useState } from 'preact/hooks'
import { TextInput } from '../components/forms/text-input.tsx'
import { currentPairedAgent } from '../state/paired-agent.ts'
import { messages } from '../state/preferences.ts'
import { signInToCluster } from './entry.ts'
import { Cluster } from './screen.tsx'
import { clusterMessages } from './state/language.ts'
import { tokenRejected } from './state/watch.ts'

export function ClusterSignIn() {
  const [token, setToken] = useState('')
  const t = clusterMessages.value
  if (currentPairedAgent.value !== null && !tokenRejected.value) return <Cluster />
  const submit = (event: Event): void => {
    event.preventDefault()
    tokenRejected.value = false
    void signInToCluster(token.trim())
  }
  return (
    <form class="add" aria-labelledby="title" onSubmit={submit}>
      <h1 id="title">{messages.value.cluster}</h1>
      <p>{t.tokenText}</p>
      <code class="note">skep ctl token add NAME --role reader</code>
      <label>
        {t.token}
        <TextInput value={token} required aria-describedby="problem" onText={setToken} />
      </label>
      <p id="problem" class="problem" role="alert">
        {tokenRejected.value ? t.invalidToken : ''}
      </p>
      <button type="submit" class="primary">
        {messages.value.connect}
      </button>
    </form>
  )
}
