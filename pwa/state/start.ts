// Decides from the URL how the web UI reaches its agent: with a pairing code, a token or a stored pairing.

import { pairingCodeIn, parseRoute } from '../model/route.ts'
import { connectToLastAgent, pair, route } from './store.ts'

/** Starts the app: handles a token or pairing code in the URL, or else connects to the last used agent. */
export async function startStore(): Promise<void> {
  addEventListener('hashchange', () => {
    if (!pairFromFragment(location.hash)) route.value = parseRoute(location.hash)
  })
  if (pairFromFragment(location.hash)) return
  const token = /^#token=([\w-]+)$/.exec(location.hash)?.[1]
  if (token !== undefined) {
    history.replaceState(null, '', '#/transfers')
    route.value = parseRoute('')
    await pair({ id: 'own', name: '', token })
    return
  }
  await connectToLastAgent()
}

/**
 * Starts pairing if the fragment has a code, and otherwise returns false. The outcome appears in `linkState`
 * and `pairingError`.
 */
export function pairFromFragment(fragment: string): boolean {
  const code = pairingCodeIn(fragment)
  if (code === null) return false
  history.replaceState(null, '', '#/transfers')
  route.value = parseRoute('')
  void import('./pairing.ts').then(({ pairFromLink }) => pairFromLink(code))
  return true
}
