// Remembers which members have caused elections, and derives from that the back-off of voluntary transfers.
// Only a leader adds a penalty. Status reports spread it, so that it outlasts that leader and any restart.

/** The back-off by the number of recent faults. The last one is the cap. */
const BACKOFF_MS = [0, 60_000, 300_000, 1_500_000]
/** A penalty is a duration that runs out. Each fault adds two units to it, and a first clean stop one. */
const PENALTY_UNIT_MS = 1_800_000
const UNITS = { fault: 2, 'clean stop': 1 }
const MAX_PENALTY_MS = BACKOFF_MS.length * UNITS.fault * PENALTY_UNIT_MS

/** A member's penalty in a status report. `term` is the term in which it last grew. */
export type Penalty = readonly [memberId: number, term: number, remainingMs: number]

/** Returns the back-off after `faultCount` faults. It is 0 for a count below 1. */
export function backoffMs(faultCount: number): number {
  return BACKOFF_MS[Math.min(Math.max(faultCount, 0), BACKOFF_MS.length - 1)]!
}

export class Penalties {
  private readonly byMember = new Map<number, { readonly term: number; readonly untilMs: number }>()
  /** The last term in which a penalty grew. */
  latestTerm = 0

  add(id: number, cause: keyof typeof UNITS, term: number, nowMs: number): void {
    const remainingMs = this.remainingMs(id, nowMs)
    this.set(id, term, remainingMs + UNITS[remainingMs > 0 ? 'fault' : cause] * PENALTY_UNIT_MS, nowMs)
  }

  /** Returns the number of a member's recent faults. Every clean stop but the first counts as one. */
  faultCountOf(id: number, nowMs: number): number {
    return Math.floor(Math.ceil(this.remainingMs(id, nowMs) / PENALTY_UNIT_MS) / UNITS.fault)
  }

  /** Returns the current penalties of these members. */
  report(ids: readonly number[], nowMs: number): Penalty[] {
    return ids
      .filter((id) => this.remainingMs(id, nowMs) > 0)
      .map((id) => [id, this.byMember.get(id)!.term, this.remainingMs(id, nowMs)])
  }

  /** Adopts the newer penalties in another member's report. */
  merge(reported: readonly Penalty[], nowMs: number): void {
    for (const [id, term, remainingMs] of reported)
      if (term > (this.byMember.get(id)?.term ?? 0))
        this.set(id, term, Math.max(remainingMs, this.remainingMs(id, nowMs)), nowMs)
  }

  private set(id: number, term: number, remainingMs: number, nowMs: number): void {
    this.byMember.set(id, { term, untilMs: nowMs + Math.min(remainingMs, MAX_PENALTY_MS) })
    this.latestTerm = Math.max(this.latestTerm, term)
  }

  private remainingMs(id: number, nowMs: number): number {
    return Math.max(0, Math.floor((this.byMember.get(id)?.untilMs ?? nowMs) - nowMs))
  }
}
