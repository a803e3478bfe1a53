// Functions that the process has and no module of Node offers: the C library's and OpenSSL's. The agent's
// only door to koffi, which is loaded when somebody asks. Refuses: to know what the calls are for.

import { createRequire } from 'node:module'

export type Native = {
  /** By its declaration in C; `async` runs it on a thread of the pool. Throws where there is none. */
  func(declaration: string): {
    (...numbers: number[]): number
    async(...given: [...number[], (error: Error | null, result: number) => void]): void
  }
  /** Below 2^53 on every such machine. */
  addressOf(bytes: ArrayBufferView): number
}

/** Null: not Linux, or koffi is not to be had here. */
export function openNative(): Native | null {
  if (process.platform !== 'linux') return null
  try {
    const koffi = createRequire(import.meta.url)('koffi')
    const own = koffi.load(null)
    return {
      func: (declaration) => own.func(declaration),
      addressOf: (bytes) => Number(koffi.address(bytes)),
    }
  } catch {
    return null
  }
}
