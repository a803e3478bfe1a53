// The grace period of an allow list that a restore or a forced recovery has returned to an earlier state.
// Such a list lacks the site's newest torrents, and users' cleanup tools delete the data of an "unregistered
// torrent". An unlisted torrent therefore fails only temporarily, until the list is replaced or the period is
// over.
//
// Shard 0 counts the time, and the other shards copy the remaining hours with its configuration.

import { ALLOW_LIST, accessListStatus } from './access.ts'
import type { Store } from './store.ts'

const GRACE_HOURS = 24
const HOUR_SECONDS = 3600

/** Returns the remaining hours of the grace period, rounded up, or 0 if there is none. Any thread. */
export function allowListGraceHoursOf(store: Store): number {
  const { allowListGraceHours, passkeys } = store.control
  return passkeys !== 'off' && accessListStatus(store, ALLOW_LIST).active ? allowListGraceHours : 0
}

/** Call when the table has returned to an earlier state. */
export function beginAllowListGrace(store: Store): void {
  const { control } = store
  if (control.localShard !== 0 || !accessListStatus(store, ALLOW_LIST).active) return
  control.allowListGraceEndSeconds = store.timeSeconds + GRACE_HOURS * HOUR_SECONDS
  setRemainingHours(store, GRACE_HOURS)
}

export function endAllowListGrace(store: Store): void {
  setRemainingHours(store, 0)
}

/** Call when cluster time has advanced. */
export function countDownAllowListGrace(store: Store): void {
  const { control, timeSeconds } = store
  if (control.allowListGraceHours === 0 || control.localShard !== 0) return
  setRemainingHours(
    store,
    Math.max(0, Math.ceil((control.allowListGraceEndSeconds - timeSeconds) / HOUR_SECONDS)),
  )
}

function setRemainingHours(store: Store, hours: number): void {
  if (hours === store.control.allowListGraceHours) return
  store.countConfigChange()
  store.control.allowListGraceHours = hours
}
