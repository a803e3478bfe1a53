// Shows the cluster screen, or a sign-in form if there is no valid cluster token. Over plain HTTP from
// another machine, it asks for no token.

import { useEffect, useState } from 'preact/hooks'
import { TextInput } from '../components/forms/text-input.tsx'
import { currentPairedAgent } from '../state/paired-agent.ts'
import { messages } from '../state/preferences.ts'
import { Cluster } from './screen.tsx'
import { clusterMessages } from './state/language.ts'
import { startRenewingSignInCodes } from './state/other-consoles.ts'
import { gatewayError } from './state/watch.ts'

type Props = { readonly isCodeRejected: boolean; readonly onToken: (token: string) => unknown }

export function ClusterSignIn({ isCodeRejected, onToken }: Props) {
  const [token, setToken] = useState('')
  useEffect(startRenewingSignInCodes, [currentPairedAgent.value])
  const t = clusterMessages.value
  if (!isSecureContext)
    return (
      <div class="add">
        <h1>{messages.value.cluster}</h1>
        <p class="note problem" role="alert">
          {t.needsHttps}
        </p>
      </div>
    )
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
        {rejection || (isCodeRejected && t.codeRejected)}
      </p>
      <button type="submit" class="primary">
        {messages.value.connect}
      </button>
    </form>
  )
}
