// The planner of a torrent's life. It compares what the user wants (the record) with what is there (the
// facts), and returns one step. ../executor.ts takes that step and asks again. testdata/ has examples.
//
// A move, a rename and a removal wait in memory as requests, and enter the record only when they are
// possible. Their callers need a result, and a refused move must change nothing.

import type { Lifecycle } from './lifecycle.ts'

/**
 * | phase     | files  | peers and trackers                                       |
 * | stopped   | closed | none                                                     |
 * | metadata  | none   | yes; the peers send the metadata (BEP 9)                 |
 * | running   | open   | yes                                                      |
 * | suspended | closed | yes; the peers wait while the files are moved or checked |
 * | dormant   | closed | only trackers; a handshake opens the complete torrent    |
 */
export type Phase = 'stopped' | 'metadata' | 'running' | 'suspended' | 'dormant'

/** Work on the files whose result a command waits for. `forget` removes a torrent without its files. */
export type Request = 'move' | 'delete' | 'forget'
export type FileStep = Request | 'finish move' | 'leave incomplete directory'
export type Step =
  | FileStep
  | 'record completion'
  | 'stop'
  | 'claim'
  | 'release'
  | 'close files'
  | 'fetch metadata'
  | 'load metadata'
  | 'open files'
  | 'select files'
  | 'sleep'
  | 'announce'
  | 'scrape'
  | 'run hook'
  | 'wait'

/** The fields of a `TorrentRecord` that the planner reads. */
export type PlannedRecord = {
  readonly paused: boolean
  readonly verifying: boolean
  readonly completedAt: number | null
  readonly completedEvent: string
  readonly completionHookDue: boolean
  readonly previousFolders: readonly string[]
  readonly finalFolder: string | null
  readonly filesWithSuffix: readonly number[]
  readonly files: Readonly<Record<string, string>>
  readonly peers: Readonly<Record<string, { readonly priority: string }>>
  readonly datasetRole: string | null
}

export type Facts = {
  readonly record: PlannedRecord
  readonly lifecycle: Lifecycle
  readonly phase: Phase
  readonly isQueued: boolean
  /**
   * The torrent's files are `unknown` without the metadata, and `unplaced` until a check has chosen their
   * paths. They are `interrupted` if the last process ended during a write.
   */
  readonly files: 'unknown' | 'unplaced' | 'interrupted' | 'placed'
  /** False if only an outline of the metadata is in memory. */
  readonly isMetadataLoaded: boolean
  /**
   * What the running or suspended torrent knows of its data. It is `stale` if another program has changed a
   * file, and `unselected` until the record's file priorities apply.
   */
  readonly data: 'stale' | 'unselected' | 'incomplete' | 'verifying' | 'complete' | null
  /** True if the torrent downloads, or if a peer or a stream uses it. */
  readonly isInUse: boolean
  readonly discovery: 'announcing' | 'scraping' | null
  /** The oldest unfinished request. */
  readonly request: Request | null
  /** The step that the files are claimed for (../claims.ts). A new destination makes a claim `outdated`. */
  readonly claim: FileStep | 'pending' | 'outdated' | null
}

/** The rules in priority order. Each returns a step, or null to let the later rules decide. */
export const RULES: readonly ((facts: Facts) => Step | null)[] = [
  recordCompletion,
  stopIfInactive,
  claimFiles,
  closeFilesForWork,
  runFileWork,
  waitIfEnding,
  waitForState,
  checkFiles,
  selectFiles,
  joinSwarm,
  fetchMetadata,
  sleepIfIdle,
  openIfActive,
  scrapeIfStopped,
  runCompletionHook,
]

/** Returns the step of the first rule that applies. */
export function nextStep(facts: Facts): Step {
  for (const rule of RULES) {
    const step = rule(facts)
    if (step !== null) return step
  }
  return 'wait'
}

/** A complete torrent can lack wanted pieces again, such as those of a newly selected file. */
function recordCompletion({ record, data }: Facts): Step | null {
  const isRecordOutdated = record.completedAt === null ? data === 'complete' : data === 'incomplete'
  return isRecordOutdated ? 'record completion' : null
}

function stopIfInactive(facts: Facts): Step | null {
  const isInSwarm = facts.phase !== 'stopped' || facts.discovery === 'announcing'
  return facts.lifecycle.mustStop || (isInSwarm && !isActive(facts)) ? 'stop' : null
}

/** Files are moved or deleted only under a claim for that step. */
function claimFiles(facts: Facts): Step | null {
  if (facts.claim === 'pending') return 'wait'
  if (facts.claim === neededClaim(facts)) return null
  return facts.claim === null ? 'claim' : 'release'
}

function closeFilesForWork(facts: Facts): Step | null {
  if (facts.phase !== 'running') return null
  return runFileWork(facts) !== null || facts.data === 'stale' || needsCheck(facts) ? 'close files' : null
}

/** Requests come first, then an interrupted move, and then the final move of a complete download. */
function runFileWork(facts: Facts): FileStep | null {
  const { record, request, files, data } = facts
  const { isEnding, failure, finalMoveFailure, check } = facts.lifecycle
  if (request !== null) return request
  if (isEnding || failure !== null || files === 'unknown') return null
  if (record.previousFolders.length > 0)
    return shouldRun(facts) || check.status !== 'tried' || needsCheck(facts) ? 'finish move' : null
  const mayLeave = data === 'complete' && check.status !== 'requested' && finalMoveFailure === null
  return mayLeave && hasTemporaryPaths(record) ? 'leave incomplete directory' : null
}

function waitIfEnding({ lifecycle }: Facts): Step | null {
  return lifecycle.isEnding ? 'wait' : null
}

/** A fault of the agent's state is not the torrent's, so the torrent keeps its phase and its announces. */
function waitForState({ lifecycle }: Facts): Step | null {
  return lifecycle.failure?.isStateFault ? 'wait' : null
}

function checkFiles(facts: Facts): Step | null {
  return needsCheck(facts) ? stepToOpen(facts) : null
}

function selectFiles({ phase, data }: Facts): Step | null {
  return phase === 'running' && data === 'unselected' ? 'select files' : null
}

function joinSwarm({ phase, discovery }: Facts): Step | null {
  return phase !== 'stopped' && discovery !== 'announcing' ? 'announce' : null
}

function fetchMetadata(facts: Facts): Step | null {
  if (!isActive(facts) || facts.files !== 'unknown') return null
  return facts.phase === 'stopped' ? 'fetch metadata' : 'wait'
}

/** A dormant torrent compares its files again after a move. */
function sleepIfIdle(facts: Facts): Step | null {
  const isAsleep = facts.phase === 'dormant' && facts.lifecycle.check.status !== 'untried'
  return isActive(facts) && maySleep(facts) && !isAsleep ? 'sleep' : null
}

function openIfActive(facts: Facts): Step | null {
  return isActive(facts) && facts.phase !== 'running' && !maySleep(facts) ? stepToOpen(facts) : null
}

function scrapeIfStopped(facts: Facts): Step | null {
  return !shouldRun(facts) && facts.discovery === null ? 'scrape' : null
}

function runCompletionHook({ record, lifecycle }: Facts): Step | null {
  return lifecycle.hook === null && awaitsHook(record) && !hasTemporaryPaths(record) ? 'run hook' : null
}

function stepToOpen({ isMetadataLoaded }: Facts): Step {
  return isMetadataLoaded ? 'open files' : 'load metadata'
}

/** Returns the step that needs a claim next. A torrent has nothing to move before its first check. */
export function neededClaim(facts: Facts): FileStep | null {
  const step = runFileWork(facts)
  if (step === 'forget' || facts.files === 'unknown') return null
  return step === 'delete' || facts.files !== 'unplaced' ? step : null
}

/**
 * True if the files must be checked even if the torrent does not run. A queued torrent may be complete, and
 * then needs no download slot. The writes before a crash would later resemble an edit by the user.
 */
function needsCheck({ record, lifecycle: { failure, check }, files, isQueued }: Facts): boolean {
  const isFirst = files === 'unplaced' && check.status === 'untried' && isQueued && !record.paused
  return failure === null && (check.status === 'requested' || files === 'interrupted' || isFirst)
}

function maySleep({ record, lifecycle, phase, isInUse, data }: Facts): boolean {
  return (
    !isInUse &&
    lifecycle.awakeSeconds <= 0 &&
    (phase === 'stopped' || phase === 'dormant' || (phase === 'running' && data === 'complete')) &&
    record.completedAt !== null &&
    record.completedEvent !== 'waiting' &&
    !record.verifying &&
    !hasTemporaryPaths(record) &&
    // Waking would hash a dataset again after each pod that has linked its files.
    record.datasetRole === null &&
    // The agent keeps dialing a pinned peer.
    !Object.values(record.peers).some(({ priority }) => priority === 'pin')
  )
}

/** True if the torrent belongs in its swarm. */
function isActive(facts: Facts): boolean {
  const { failure } = facts.lifecycle
  return shouldRun(facts) && (failure === null || failure.isStateFault === true)
}

export function shouldRun(facts: Pick<Facts, 'record' | 'lifecycle' | 'isQueued'>): boolean {
  return !facts.record.paused && !facts.isQueued && !facts.lifecycle.isEnding
}

/** True if wanted files are in the incomplete directory, or have another client's suffix. */
export function hasTemporaryPaths({ finalFolder, filesWithSuffix, files }: PlannedRecord): boolean {
  return finalFolder !== null || filesWithSuffix.some((file) => files[file] !== 'skip')
}

export function awaitsHook({ completionHookDue, completedAt }: PlannedRecord): boolean {
  return completionHookDue && completedAt !== null
}
