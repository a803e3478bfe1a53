// Replicates audit events to every member's event log, so that they outlive the replica that received the
// request. An event that is not known to be committed is recorded locally. If it is committed later, this
// replica shows it twice, with the same time. Requests do not wait for it.

import type { ProposalOutcome } from '../consensus/batches/proposals.ts'
import type { EventKind, EventLog } from '../consensus/member/events.ts'
import { type AuditEvent, auditEventEntry } from '../swarm/entries/entry.ts'
import { monotonicMs } from '../threads/state.ts'

type MemberWithEventLog = {
  readonly term: number
  readonly events: Pick<EventLog, 'add'>
}
type ProposeLogEntry = (entry: Uint8Array) => Promise<ProposalOutcome>

/** Records an audit event. If `propose` is null, it is recorded locally without a log entry. */
export async function recordAuditEvent(
  member: MemberWithEventLog,
  detail: string,
  propose: ProposeLogEntry | null,
): Promise<undefined> {
  const record = { atMs: Date.now(), detail }
  if (propose === null || (await propose(auditEventEntry(record))) !== 'committed')
    addLocalAuditEvent(member, record)
}

export function addLocalAuditEvent(
  { term, events }: MemberWithEventLog,
  { atMs, detail }: AuditEvent,
  kind: EventKind = 'audit',
): void {
  events.add(atMs - Date.now() + monotonicMs(), kind, term, 0, detail)
}
