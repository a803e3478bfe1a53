// The changes that are not in the database yet: at most one for each key. They are grouped by subject, which
// is a torrent or a key of the agent. A subject's changes are saved together, and independently of others.

import { renewIfSmall } from '@skep/runtime/turnover.ts'
import { subjectOf } from '../schema/keys.ts'
import type { Change } from './table.ts'

/** Limits a message to the writer, unless one subject has more. */
const MAX_BATCH_BYTES = 1024 * 1024

export class UnsavedChanges {
  private bySubject = new Map<string, Map<string, Change>>()

  /** Adds a change in place of those that it makes obsolete, and returns its subject. */
  add(change: Change): string {
    const [key, value] = change
    const subject = subjectOf(key)
    const changes = this.bySubject.getOrInsertComputed(subject, () => new Map())
    if (value === null)
      for (const other of changes.keys()) if (other.startsWith(`${key}/`)) changes.delete(other)
    changes.set(key, change)
    return subject
  }

  has(subject: string): boolean {
    return this.bySubject.has(subject)
  }

  /** Returns the new value of a key, null if the key is to be deleted, or undefined if it has no change. */
  valueOf(key: string): Change[1] | undefined {
    return this.bySubject.get(subjectOf(key))?.get(key)?.[1]
  }

  /** Returns the changes of these subjects in one or more batches, without splitting a subject. */
  batchesOf(subjects: Iterable<string>): Change[][] {
    const batches: Change[][] = [[]]
    let bytes = 0
    for (const subject of subjects) {
      if (bytes > MAX_BATCH_BYTES) {
        batches.push([])
        bytes = 0
      }
      for (const change of this.bySubject.get(subject)?.values() ?? []) {
        batches.at(-1)!.push(change)
        bytes += sizeOf(change)
      }
    }
    return batches
  }

  bytesOf(subjects: Iterable<string>): number {
    return this.batchesOf(subjects)
      .flat()
      .reduce((sum, change) => sum + sizeOf(change), 0)
  }

  /** Forgets saved changes. Later changes of their keys stay. */
  markSaved(saved: readonly Change[]): void {
    for (const change of saved) {
      const [key] = change
      const subject = subjectOf(key)
      const changes = this.bySubject.get(subject)
      if (changes?.get(key) === change) changes.delete(key)
      if (changes?.size === 0) this.bySubject.delete(subject)
    }
    this.bySubject = renewIfSmall(this.bySubject)
  }
}

function sizeOf([key, value]: Change): number {
  return key.length + (value?.length ?? 0)
}
