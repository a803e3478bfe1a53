// Decides which torrents run and which wait in the queue.
//
// The limit on seeds is not strict, because idle seeds would keep their slots and queued ones never seed.

import type { Settings } from '@skep/wire/agent/settings.ts'

export type QueueEntry = {
  /** True if the torrent has all wanted data. Seeds and downloads have separate limits and positions. */
  readonly isSeed: boolean
  /** False for a torrent that the queue neither counts nor stops, such as a paused or forced one. */
  readonly needsSlot: boolean
  /** True if the torrent stays queued even if a slot is free, because its disk is full. */
  readonly mustWait?: boolean
  /** How long the torrent has run without transferring data, in milliseconds. */
  readonly inactiveMs: number
}

export type QueueStatus = {
  readonly isQueued: boolean
  /** True for a seed that holds a slot or waits for one. */
  readonly needsSeedSlot?: boolean
  /** The position among the downloads or among the seeds, from 1. Null if those have no limit. */
  readonly position: number | null
}

export const NOT_IN_QUEUE: QueueStatus = { isQueued: false, position: null }

/** Returns a torrent's sort key in the queue. */
export function queueOrderOf({ record }: { record: { queueOrder: number | null; addedAt: number } }): number {
  return record.queueOrder ?? record.addedAt
}

/** Returns the status of each entry. The entries are in queue order, and the first ones get the slots. */
export function assignSlots(entries: readonly QueueEntry[], settings: Settings['queue']): QueueStatus[] {
  const downloads = { limit: settings.maxDownloads, count: 0, usedSlots: 0 }
  const seeds = { limit: settings.maxSeeds, count: 0, usedSlots: 0 }
  return entries.map(({ isSeed, needsSlot, mustWait, inactiveMs }) => {
    const group = isSeed ? seeds : downloads
    if (group.limit === null) return NOT_IN_QUEUE
    // A torrent that transfers no data runs without a slot.
    const isStalled = needsSlot && group.limit > 0 && inactiveMs >= settings.stalledAfterSeconds * 1000
    const isQueued = needsSlot && !isStalled && (mustWait || group.usedSlots++ >= group.limit)
    return { isQueued, needsSeedSlot: isSeed && needsSlot && !isStalled, position: ++group.count }
  })
}

/** Returns the list with each selected item moved by one place. Selected items keep their relative order. */
export function moveByOnePlace<T>(list: readonly T[], selected: ReadonlySet<T>, to: 'up' | 'down'): T[] {
  const moved = to === 'up' ? [...list] : list.toReversed()
  for (let i = 1; i < moved.length; i++)
    if (selected.has(moved[i]!) && !selected.has(moved[i - 1]!))
      [moved[i - 1], moved[i]] = [moved[i]!, moved[i - 1]!]
  return to === 'up' ? moved : moved.reverse()
}
