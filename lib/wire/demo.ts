// The API between `skep demo` and its page. This module also runs in browsers.
//
// The demo serves each agent at `DEMO_PREFIX` + its name. Below that path, these calls need a token of that
// agent, as `authorization: Bearer TOKEN`. An error has a status of 400 or more, and a message as text.
//
// | GET  demo/state                | One `DemoState` per line: now, and whenever it has changed    |
// | POST demo/pair                 | Returns a pairing code for each other agent, by name, as JSON |
// | POST demo/FAULT[?replica=NAME] | Causes a `DemoFault` at the replica, or else at the leader    |
// | POST demo/recover?replica=NAME | Ends the replica's fault                                      |

export const DEMO_PREFIX = '/skep-demo/'

/** `kill` sends SIGKILL, `freeze` sends SIGSTOP, and `partition` cuts all links to the other replicas. */
export const DEMO_FAULTS = ['kill', 'partition', 'freeze'] as const
export type DemoFault = (typeof DEMO_FAULTS)[number]

export type DemoReplica = {
  readonly name: string
  readonly fault: DemoFault | null
  /** Its last fault has ended, but it has not yet applied all that it missed. */
  readonly isCatchingUp: boolean
}

/** What was measured after the latest fault. A fault during the pause of another continues that pause. */
export type Incident = {
  /** `exit` means that the process has ended without SIGKILL, for example after the console's Stop. */
  readonly fault: DemoFault | 'exit'
  readonly replica: string
  readonly wasLeader: boolean
  /** Time from the fault until a replica acknowledged a join that was sent after it, or until now. */
  readonly pauseMs: number
  /** No such join has been acknowledged yet. */
  readonly isPaused: boolean
  /** The generated peers that the tracker had acknowledged before the fault. */
  readonly peersBefore: number
  /** The leader after the pause, and how many of those same peers it lists. Null until then. */
  readonly outcome: { readonly leader: string; readonly peersAfter: number } | null
}

/** The log entries that a replica had missed, and the time from the end of its fault until it served. */
export type CatchUp = { readonly replica: string; readonly entries: number; readonly durationMs: number }

export type DemoState = {
  readonly replicas: readonly DemoReplica[]
  readonly incident: Incident | null
  /** Null unless a replica has caught up since the latest fault. */
  readonly catchUp: CatchUp | null
  /** The generated peers that the tracker has acknowledged. */
  readonly generatedPeers: number
  /** True once a sidecar has responded by multicast, false if all have exited, and otherwise null. */
  readonly hasMulticast: boolean | null
}
