// Holds calls back while the web UI's server is silent. An aborted fetch leaves its connection attempt
// running, with ever longer pauses, and six of them block all later calls. A closed WebSocket ends its
// attempt, so WebSockets find out when the server is back.
//
// HTTP/2 sends all calls over one connection, which stays stuck until TCP's next retransmission. The Fetch
// standard gives calls without cookies their own connection, so each silence switches between the two.

import { agent, agentUrl, lastAgentMessageAtMs } from '../../state/store.ts'

/** Probes overlap, because after many failures Chromium delays each one by up to five seconds. */
const PROBE_INTERVAL_MS = 1900
const PROBE_TIMEOUT_MS = 6000
/** A few calls still pass. After ten idle seconds, one makes Chromium test a stuck HTTP/2 connection. */
const FIRST_TRIAL_AFTER_MS = 10_000
const TRIAL_INTERVAL_MS = 60_000

let heardAtMs = 0
let unansweredAtMs = 0
let nextProbeAtMs = 0
let nextTrialAtMs = 0
let prefersCookies = true

/** Returns whether the next call sends cookies. A trial uses the stuck connection, to keep the other free. */
export function sendsCookies(): boolean {
  return isSilent() ? !prefersCookies : prefersCookies
}

/** Records that a call without cookies was rejected. Skep needs none, but a reverse proxy may. */
export function recordCookiesNeeded(): void {
  prefersCookies = true
}

export function recordResponse(): void {
  heardAtMs = Date.now()
}

export function recordTimeout(sentAtMs: number): void {
  const wasSilent = isSilent()
  unansweredAtMs = Math.max(unansweredAtMs, sentAtMs)
  if (wasSilent || !isSilent()) return
  nextTrialAtMs = sentAtMs + FIRST_TRIAL_AFTER_MS
  prefersCookies = !prefersCookies
}

/** True if nothing has arrived since a call was sent that has timed out. */
export function isSilent(): boolean {
  return Math.max(heardAtMs, lastAgentMessageAtMs()) < unansweredAtMs
}

/** Returns whether a call may be sent now. If not, it starts a probe when one is due. */
export function admitCall(): boolean {
  if (!isSilent()) return true
  const nowMs = Date.now()
  if (nowMs >= nextTrialAtMs) {
    nextTrialAtMs = nowMs + TRIAL_INTERVAL_MS
    return true
  }
  // An agent's page already has a WebSocket that redials.
  if (agent.peek() === null && nowMs >= nextProbeAtMs) {
    nextProbeAtMs = nowMs + PROBE_INTERVAL_MS
    probe()
  }
  return false
}

function probe(): void {
  const socket = new WebSocket(`${agentUrl().replace('http', 'ws')}/announce`)
  // A refusal also ends the silence.
  socket.onopen = socket.onerror = recordResponse
  setTimeout(() => {
    socket.onerror = null
    socket.close()
  }, PROBE_TIMEOUT_MS)
}
