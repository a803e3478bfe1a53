// A bounded list of recently rejected connections, incoming and outgoing, to help diagnose a wrong key or
// cluster. A client's claimed name is untrusted and is kept only if it is a valid replica name.

import { keysOf } from '@skep/wire/objects.ts'
import type { RejectedConnectionRecord } from './frames/types.ts'

/** Maximum number of rejected connections that are remembered. */
const MAX_REJECTION_RECORDS = 16
const MAX_RECORDS_PER_ADDRESS = 4

const MEMBER_NAME_PATTERN = /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/
const PSK_IDENTITY_PATTERN = /^skep-([0-9a-f]{24})$/

type RejectedConnection = Pick<RejectedConnectionRecord, 'from' | 'message'> &
  Partial<Pick<RejectedConnectionRecord, 'outgoing' | 'wrongKey'>> & {
    readonly name?: string | undefined
    /** The PSK identity that the client presented (see psk.ts). */
    readonly identity?: string | undefined
  }

export class RejectionLog {
  /** The recently rejected connections, oldest first. */
  readonly recentRejections: RejectedConnectionRecord[] = []

  add(
    { from, message, name = '', identity = '', outgoing = false, wrongKey = false }: RejectedConnection,
    atMs: number,
  ): void {
    const dial = {
      from,
      message,
      outgoing,
      wrongKey,
      name: MEMBER_NAME_PATTERN.test(name) ? name : '',
      key: PSK_IDENTITY_PATTERN.exec(identity)?.[1] ?? '',
    }
    const same = (r: RejectedConnectionRecord): boolean => keysOf(dial).every((key) => r[key] === dial[key])
    const before = this.removeMatching(same)
    this.recentRejections.push({
      ...dial,
      count: (before?.count ?? 0) + 1,
      sinceMs: before?.sinceMs ?? atMs,
      atMs,
    })
    const matching = this.recentRejections.filter((r) => r.from === from)
    if (matching.length > MAX_RECORDS_PER_ADDRESS) this.removeMatching((r) => r === matching[0])
    if (this.recentRejections.length > MAX_REJECTION_RECORDS) this.recentRejections.shift()
  }

  /** Clears the records of a wrong key for a peer that has now connected. */
  clearAuthFailuresOf(from: string, name: string, outgoing = false): void {
    const matching = (r: RejectedConnectionRecord): boolean =>
      r.wrongKey && r.from === from && r.name === name && r.outgoing === outgoing
    while (this.removeMatching(matching) !== undefined);
  }

  private removeMatching(
    which: (r: RejectedConnectionRecord) => boolean,
  ): RejectedConnectionRecord | undefined {
    const at = this.recentRejections.findIndex(which)
    return at < 0 ? undefined : this.recentRejections.splice(at, 1)[0]
  }
}
