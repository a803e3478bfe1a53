// Collapses filled memory into transparent huge pages (MADV_COLLAPSE, madvise(2), Linux 6.1) to reduce TLB
// misses in large tables. Only memory that is already in use is collapsed, so usage does not grow. The calls
// are asynchronous, and are skipped if the administrator has disabled huge pages.

import { readFileSync } from 'node:fs'
import { hasNativeCalls } from '@skep/native/koffi.ts'
import { addressOf, collapseIntoHugePages } from '@skep/native/memory.ts'
import { shareNextCall } from '@skep/runtime/concurrency.ts'
import { repeatEvery } from '@skep/runtime/periodic.ts'
import { MAIN_THREAD_PERIODS_MS } from './timers.ts'

const THP_SETTINGS_DIR = '/sys/kernel/mm/transparent_hugepage'

/**
 * Returns the huge page size in bytes. Returns 0 if huge pages are unsupported or set to `never`, a setting
 * that MADV_COLLAPSE itself would ignore.
 */
export function hugePageBytes(settingsDir = THP_SETTINGS_DIR): number {
  try {
    if (readFileSync(`${settingsDir}/enabled`, 'utf8').includes('[never]')) return 0
    return Number(readFileSync(`${settingsDir}/hpage_pmd_size`, 'utf8'))
  } catch {
    return 0
  }
}

class HugePageCollapser {
  private readonly pageBytes: number
  /** Addresses of the pages already attempted. A failed collapse is not retried. */
  private readonly attemptedPageAddresses = new Set<number>()

  constructor(pageBytes: number) {
    this.pageBytes = pageBytes
  }

  /**
   * Backs the whole huge pages within each range with transparent huge pages. It makes one call at a time,
   * because the Raft log needs the other threads of Node's pool.
   */
  async collapse(ranges: readonly ArrayBufferView[]): Promise<void> {
    const { pageBytes, attemptedPageAddresses } = this
    for (const view of ranges) {
      if (view.byteLength < pageBytes) continue
      const from = addressOf(view)
      const last = from + view.byteLength - pageBytes
      for (let page = Math.ceil(from / pageBytes) * pageBytes; page <= last; page += pageBytes) {
        if (attemptedPageAddresses.has(page)) continue
        attemptedPageAddresses.add(page)
        await collapseIntoHugePages(page, pageBytes)
      }
    }
  }
}

/**
 * Periodically moves the memory that `getFilledRanges` returns into transparent huge pages, until the
 * returned function is called. Does nothing without native calls.
 */
export function keepInHugePages(
  getFilledRanges: () => readonly ArrayBufferView[],
  intervalMs: number = MAIN_THREAD_PERIODS_MS.hugePages,
): () => void {
  const pageBytes = hugePageBytes()
  if (pageBytes === 0 || !hasNativeCalls()) return () => {}
  const pages = new HugePageCollapser(pageBytes)
  return repeatEvery(
    intervalMs,
    shareNextCall(() => pages.collapse(getFilledRanges())),
  )
}
