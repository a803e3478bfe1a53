// Shows the cluster screen, or a sign-in form if there is no valid cluster token.

import { useState } from 'preact/hooks'
import { TextInput } from '../components/forms/text-input.tsx'
import { currentPairedAgent } from '../state/paired-agent.ts'
import { messages } from '../state/preferences.ts'
import { Cluster } from './screen.tsx'
import { clusterMessages } from './state/language.ts'
import { gatewayError } from './state/watch.ts'

export function ClusterSignIn({ onToken }: { onToken: (token: string) => unknown }) {
  const [token, setToken] = useState('')
  const t = clusterMessages.value
  const { code, message } = gatewayError.value ?? {}
  const rejection = code === 'unauthenticated' ? t.invalidToken : code === 'permission_denied' && message
  if (currentPairedAgent.value !== null && !rejection) return <Cluster />
  const submit = (event: Event): void => {
    event.preventDefault()
    gatewayError.value = null
    onToken(token.trim())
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
        {rejection}
      </p>
      <button type="submit" class="primary">
        {messages.value.connect}
      </button>
    </form>
  )
}
