// Memory that is full moves into huge pages (MADV_COLLAPSE, madvise(2), Linux 6.1), so that a processor finds
// the addresses of a large table sooner. Only what is in use already is moved: it takes no more memory.
// Refuses: to hold up the calling thread, and to do it where the machine's owner has turned huge pages off.

import { readFileSync } from 'node:fs'
import { promisify } from 'node:util'
import { addressOf, madvise } from './libc.ts'

const SETTINGS = '/sys/kernel/mm/transparent_hugepage'
const MADV_COLLAPSE = 25
const LOOK_MS = 2000

const advise = promisify(madvise.async)

/** Bytes of a huge page; 0: there are none, or `enabled` says never, which MADV_COLLAPSE would not heed. */
export function hugePageBytes(settings = SETTINGS): number {
  try {
    if (readFileSync(`${settings}/enabled`, 'utf8').includes('[never]')) return 0
    return Number(readFileSync(`${settings}/hpage_pmd_size`, 'utf8'))
  } catch {
    return 0
  }
}

class HugePages {
  private readonly pageBytes: number
  /** By address. What the kernel refuses, for want of a free page or of the call, stays as it is. */
  private readonly tried = new Set<number>()

  constructor(pageBytes: number) {
    this.pageBytes = pageBytes
  }

  /** The whole pages within each, one after the other: the log needs the other threads of Node's pool. */
  async move(filled: readonly ArrayBufferView[]): Promise<void> {
    const { pageBytes, tried } = this
    for (const view of filled) {
      if (view.byteLength < pageBytes) continue
      const from = addressOf(view)
      const last = from + view.byteLength - pageBytes
      for (let page = Math.ceil(from / pageBytes) * pageBytes; page <= last; page += pageBytes) {
        if (tried.has(page)) continue
        tried.add(page)
        await advise(page, pageBytes, MADV_COLLAPSE)
      }
    }
  }
}

/** Follows what `filled` names as it grows, until the returned function is called. */
export function keepInHugePages(filled: () => readonly ArrayBufferView[], lookMs = LOOK_MS): () => void {
  const pageBytes = hugePageBytes()
  if (pageBytes === 0) return () => {}
  const pages = new HugePages(pageBytes)
  const timer = setTimeout(() => pages.move(filled()).then(() => timer.refresh()), lookMs).unref()
  return () => clearTimeout(timer)
}
