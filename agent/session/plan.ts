// The planner of a torrent's life. It compares what the user wants (the record) with what is there (the phase
// and the facts), and returns one step. executor.ts takes that step and asks again.
//
// A move, a rename and a removal wait in memory as requests, and enter the record only when they are
// possible. Their callers need a result, and a refused move must change nothing.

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
type FileStep = Request | 'finish move' | 'leave incomplete directory'
export type Step =
  | FileStep
  | 'record completion'
  | 'stop'
  | 'claim'
  | 'release'
  | 'close files'
  | 'fetch metadata'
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
  /** True once the torrent is being removed, or the agent shuts down. */
  readonly isEnding: boolean
  readonly isQueued: boolean
  /** True if the torrent must leave the swarm, even if it joins again at once. */
  readonly mustStop: boolean
  /** True from a failed step until something gives a reason to try again. */
  readonly hasFailed: boolean
  readonly hasFinalMoveFailed: boolean
  /**
   * The torrent's files are `unknown` without the metadata, and `unplaced` until a check has chosen their
   * paths. They are `interrupted` if the last process ended during a write.
   */
  readonly files: 'unknown' | 'unplaced' | 'interrupted' | 'placed'
  /** Whether a check is asked for, or else was tried since the last command. */
  readonly check: 'requested' | 'untried' | 'tried'
  /**
   * What the running or suspended torrent knows of its data. It is `stale` if another program has changed a
   * file, and `unselected` until the record's file priorities apply.
   */
  readonly data: 'stale' | 'unselected' | 'incomplete' | 'verifying' | 'complete' | null
  /** True if a peer or a stream uses the torrent, or did so lately. */
  readonly isInUse: boolean
  readonly discovery: 'announcing' | 'scraping' | null
  /** The oldest unfinished request. */
  readonly request: Request | null
  /** What the torrent has claimed its files for (claims.ts). */
  readonly claim: 'pending' | 'move' | 'delete' | null
  /** False while the completion hook runs, and after it has failed. */
  readonly mayRunHook: boolean
}

/** Returns the first step that applies. */
export function nextStep(record: PlannedRecord, phase: Phase, facts: Facts): Step {
  const { data, discovery, claim } = facts
  const isActive = shouldRun(record, facts) && !facts.hasFailed

  if (data === (record.completedAt === null ? 'complete' : 'incomplete')) return 'record completion'
  if (facts.mustStop || (!isActive && (phase !== 'stopped' || discovery === 'announcing'))) return 'stop'

  // Files are moved or deleted only under a claim, and only while they are closed.
  const fileStep = nextFileStep(record, facts)
  if (claim === 'pending') return 'wait'
  if (claim !== claimFor(fileStep, facts)) return claim === null ? 'claim' : 'release'
  if (phase === 'running' && (fileStep !== null || data === 'stale' || needsCheck(record, facts)))
    return 'close files'
  if (fileStep !== null) return fileStep
  if (facts.isEnding) return 'wait'

  if (needsCheck(record, facts)) return 'open files'
  if (data === 'unselected' && phase === 'running') return 'select files'
  if (phase !== 'stopped' && discovery !== 'announcing') return 'announce'
  if (isActive && facts.files === 'unknown') return phase === 'stopped' ? 'fetch metadata' : 'wait'
  if (isActive && maySleep(record, phase, facts)) {
    // A dormant torrent compares its files again after a move.
    if (phase !== 'dormant' || facts.check === 'untried') return 'sleep'
  } else if (isActive && phase !== 'running') return 'open files'
  if (!shouldRun(record, facts) && discovery === null) return 'scrape'
  if (facts.mayRunHook && awaitsHook(record) && !hasTemporaryPaths(record)) return 'run hook'
  return 'wait'
}

function nextFileStep(record: PlannedRecord, facts: Facts): FileStep | null {
  if (facts.request !== null) return facts.request
  if (facts.isEnding || facts.hasFailed || facts.files === 'unknown') return null
  if (record.previousFolders.length > 0)
    return shouldRun(record, facts) || facts.check !== 'tried' || needsCheck(record, facts)
      ? 'finish move'
      : null
  const mayLeave = facts.data === 'complete' && facts.check !== 'requested' && !facts.hasFinalMoveFailed
  return mayLeave && hasTemporaryPaths(record) ? 'leave incomplete directory' : null
}

/** Returns the claim that a step needs. A torrent has nothing to move before its first check. */
function claimFor(step: FileStep | null, { files }: Facts): 'move' | 'delete' | null {
  if (step === null || step === 'forget' || files === 'unknown') return null
  return step === 'delete' ? step : files === 'unplaced' ? null : 'move'
}

/**
 * True if the files must be checked even if the torrent does not run. A queued torrent may be complete, and
 * then needs no download slot. The writes before a crash would later resemble an edit by the user.
 */
function needsCheck({ paused }: PlannedRecord, { hasFailed, check, files, isQueued }: Facts): boolean {
  const isFirst = files === 'unplaced' && check === 'untried' && isQueued && !paused
  return !hasFailed && (check === 'requested' || files === 'interrupted' || isFirst)
}

function maySleep(record: PlannedRecord, phase: Phase, { isInUse, data }: Facts): boolean {
  return (
    !isInUse &&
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

export function shouldRun({ paused }: PlannedRecord, facts: Pick<Facts, 'isEnding' | 'isQueued'>): boolean {
  return !paused && !facts.isQueued && !facts.isEnding
}

/** True if wanted files are in the incomplete directory, or have another client's suffix. */
export function hasTemporaryPaths({ finalFolder, filesWithSuffix, files }: PlannedRecord): boolean {
  return finalFolder !== null || filesWithSuffix.some((file) => files[file] !== 'skip')
}

export function awaitsHook({ completionHookDue, completedAt }: PlannedRecord): boolean {
  return completionHookDue && completedAt !== null
}
