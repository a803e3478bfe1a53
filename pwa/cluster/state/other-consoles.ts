// The web UIs of the other replicas, and the codes that sign the user in there. The links to them appear
// once this page's replica has failed, so the codes are fetched beforehand.

import { computed } from '@preact/signals'
import { ISSUE_SIGN_IN_CODES_PATH, MAX_SIGN_IN_CODES } from '@skep/wire/tracker/sign-in.ts'
import { postJson } from './api.ts'
import { clusterStatus, connection, instances } from './watch.ts'

const RENEWAL_INTERVAL_MS = 60_000

/** The URL of each replica's web UI, by name. */
export const webUiUrls = computed(() => {
  const statuses = [...instances.value.map(({ status }) => status), clusterStatus.value]
  return new Map(statuses.flatMap((status) => Object.entries(status?.webUiUrls ?? {})))
})
/** The names of the current members that have a web UI. */
export const membersWithWebUi = computed(() =>
  [...webUiUrls.value.keys()].filter((name) => instances.value.some((one) => one.name === name)).sort(),
)
/** The latest sign-in code for each member, by name. */
export const signInCodes = new Map<string, string>()

/** Renews the codes, also while the tab is hidden. Returns a function that stops this. */
export function startRenewingSignInCodes(): () => void {
  const renew = async (): Promise<void> => {
    const replicas = membersWithWebUi.peek().slice(0, MAX_SIGN_IN_CODES)
    if (replicas.length < 2) return
    const { codes = {} } = await postJson<{ codes?: Record<string, string> }>(ISSUE_SIGN_IN_CODES_PATH, {
      replicas,
    }).catch(() => ({ codes: {} }))
    for (const [name, code] of Object.entries(codes)) signInCodes.set(name, code)
  }
  const timer = setInterval(renew, RENEWAL_INTERVAL_MS)
  const unsubscribe = computed(() => connection.value === 'live' && membersWithWebUi.value.join()).subscribe(
    (names) => names && void renew(),
  )
  return () => {
    clearInterval(timer)
    unsubscribe()
    signInCodes.clear()
  }
}
