// The part of a torrent's state that is not saved, and the messages that change it. Commands and the results
// of steps are both messages, so `applyMessage` shows all that begins or ends a request or a failure.

import type { Problem } from '@skep/wire/agent/control.ts'

/** A complete torrent becomes dormant this long after it last had a peer or a stream. */
const DORMANT_AFTER_SECONDS = 30

type ConflictChoice = 'repair' | 'keep-both'

/**
 * Whether a check of the files is requested, or else was tried since the last command. The user's choice
 * belongs to the request. The check takes it when it starts, so no later check can overwrite a later edit.
 */
export type Check =
  | { readonly status: 'requested'; readonly onConflict?: ConflictChoice | undefined }
  | { readonly status: 'untried' | 'tried'; readonly onConflict?: never }

export type Failure = {
  readonly problem: Problem
  /** True if the agent's state could not be read or saved. The torrent then stays in its swarm. */
  readonly isStateFault?: boolean
  /** The bytes that did not fit beside the reserve of free space. */
  readonly neededBytes?: number
  /** The missing or changed files, with fingerprints to detect their restoration. */
  readonly unavailableFiles?: {
    readonly paths: readonly string[]
    /** The indexes of the other files in their pieces. Those pieces cannot be verified, so none is sent. */
    readonly neighbors?: ReadonlySet<number> | undefined
    readonly fingerprintAtFailure: string
    readonly lastFingerprint?: string
  }
}

export type Lifecycle = {
  readonly check: Check
  /** Set from a failed step until something gives a reason to try again. */
  readonly failure: Failure | null
  /** Set if the move out of the incomplete directory has failed. The torrent seeds where it is. */
  readonly finalMoveFailure: Failure | null
  /** True if there was a reason to try again since the last check or move began. */
  readonly isRetried: boolean
  /** A failed completion hook runs again after `resume` or a restart. */
  readonly hook: 'running' | 'failed' | null
  /** True if the torrent must leave the swarm, even if it joins again at once. */
  readonly mustStop: boolean
  /** True once the torrent is being removed, or the agent shuts down. */
  readonly isEnding: boolean
  /** How many more seconds the torrent stays open without peers and streams. */
  readonly awakeSeconds: number
}

/** What the user or the session asks of a torrent. */
export type Command =
  | { readonly kind: 'verify'; readonly onConflict?: ConflictChoice | undefined }
  | { readonly kind: 'pause'; readonly hasMetadata: boolean }
  | { readonly kind: 'resume' | 'retry' | 'relocate' | 'rejoin' | 'end' }
  | { readonly kind: 'stay awake'; readonly seconds?: number }

/** What has happened to a torrent. `isVerifying` is true if its last `verify` is unfinished. */
export type Observation =
  | { readonly kind: 'check started' | 'files compared' | 'move started' | 'moved' | 'stopped' }
  | { readonly kind: 'idle second' | 'piece hashes received' | 'space found' }
  | { readonly kind: 'failed' | 'final move failed'; readonly failure: Failure }
  | { readonly kind: 'hook changed'; readonly hook: Lifecycle['hook'] }
  | { readonly kind: 'state recovered'; readonly isVerifying: boolean }
  | { readonly kind: 'files scanned'; readonly fingerprint: string; readonly isVerifying: boolean }

export type Message = Command | Observation

const UNTRIED: Check = { status: 'untried' }
const TRIED: Check = { status: 'tried' }
const REQUESTED: Check = { status: 'requested' }

export const INITIAL_LIFECYCLE: Lifecycle = {
  check: UNTRIED,
  failure: null,
  finalMoveFailure: null,
  isRetried: false,
  hook: null,
  mustStop: false,
  isEnding: false,
  awakeSeconds: 0,
}

/** Returns the state that follows from a message. */
export function applyMessage(state: Lifecycle, message: Message): Lifecycle {
  const { check, failure, finalMoveFailure, hook } = state
  switch (message.kind) {
    case 'verify':
      return { ...retried(state), check: { status: 'requested', onConflict: message.onConflict } }
    case 'pause': {
      // These failures say only why the torrent cannot run.
      const isMoot = !message.hasMetadata || failure?.unavailableFiles || failure?.isStateFault
      return { ...interrupted(state), failure: isMoot ? null : failure }
    }
    case 'resume':
      return { ...retried(state), finalMoveFailure: null, hook: hook === 'failed' ? null : hook }
    case 'retry':
      return retried(state)
    case 'relocate':
      // The choice was about the files at the old paths.
      return { ...state, check: withoutChoice(check) }
    case 'rejoin':
      return { ...state, mustStop: true }
    case 'end':
      return { ...interrupted(state), isEnding: true }
    case 'stay awake':
      return { ...state, awakeSeconds: message.seconds ?? DORMANT_AFTER_SECONDS }
    case 'idle second':
      return { ...state, awakeSeconds: state.awakeSeconds - 1 }
    case 'check started':
      return { ...state, check: TRIED, isRetried: false }
    case 'files compared':
      return { ...state, check: TRIED }
    case 'move started':
      return { ...state, isRetried: false }
    case 'moved':
    case 'space found':
      return { ...state, finalMoveFailure: null }
    case 'stopped':
      return { ...state, mustStop: false, awakeSeconds: 0 }
    case 'piece hashes received':
      return retried(state, true)
    case 'failed':
      return { ...state, failure: message.failure, check: withoutChoice(check), awakeSeconds: 0 }
    case 'final move failed':
      return { ...state, finalMoveFailure: message.failure }
    case 'hook changed':
      return { ...state, hook: message.hook }
    case 'state recovered':
      return {
        ...(failure?.isStateFault ? retried(state, message.isVerifying) : state),
        finalMoveFailure: finalMoveFailure?.isStateFault ? null : finalMoveFailure,
      }
    case 'files scanned': {
      if (!failure?.unavailableFiles) return state
      const { fingerprint, isVerifying } = message
      const files = failure.unavailableFiles
      // The files must be the same in two scans, so that none is hashed while the user is still restoring it.
      if (fingerprint === files.lastFingerprint && fingerprint !== files.fingerprintAtFailure)
        return retried(state, isVerifying)
      return {
        ...state,
        failure: { ...failure, unavailableFiles: { ...files, lastFingerprint: fingerprint } },
      }
    }
  }
}

function retried(state: Lifecycle, requestsCheck = false): Lifecycle {
  const next = { ...state, failure: null, isRetried: true }
  return state.check.status === 'requested' ? next : { ...next, check: requestsCheck ? REQUESTED : UNTRIED }
}

function interrupted(state: Lifecycle): Lifecycle {
  return { ...state, mustStop: true, check: state.check.status === 'requested' ? REQUESTED : TRIED }
}

function withoutChoice(check: Check): Check {
  return check.onConflict ? REQUESTED : check
}
