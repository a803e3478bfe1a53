// Startup of the cluster web UI when a tracker serves it without an agent. It authenticates with a cluster
// token that is stored in the browser.

import { parseRoute } from '../model/route.ts'
import { currentPairedAgent } from '../state/paired-agent.ts'
import { route } from '../state/store.ts'
import { read, write } from '../storage/indexed-db.ts'

/** Updates the route. Any route outside the cluster screens falls back to the overview. */
function updateRoute(): void {
  const at = parseRoute(location.hash)
  route.value = at.screen === 'cluster' ? at : parseRoute('#/cluster')
}

export async function openCluster(): Promise<void> {
  // `skep open` puts a token in the URL fragment.
  const token = /^#token=([\w-]+)$/.exec(location.hash)?.[1]
  if (token !== undefined) history.replaceState(null, '', '#/cluster')
  addEventListener('hashchange', () =>
    location.hash.startsWith('#token=') ? location.reload() : updateRoute(),
  )
  updateRoute()
  if (token === undefined) currentPairedAgent.value = (await read('agents', 'own')) ?? null
  else await signInToCluster(token)
}

export async function signInToCluster(token: string): Promise<void> {
  const credentials = { id: 'own', name: '', token }
  currentPairedAgent.value = credentials
  await write('agents', credentials.id, credentials)
}
