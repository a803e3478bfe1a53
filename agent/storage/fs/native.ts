// FFI access to libc and OpenSSL functions that are linked into the process but have no Node API. This is the
// agent's only use of koffi, which is loaded on demand.

import { createRequire } from 'node:module'
import { promisify } from 'node:util'

export type FfiLibrary = {
  /** Binds a function by its C declaration. Throws if the symbol does not exist. */
  bindCFunction(declaration: string): {
    (...numbers: number[]): number
    inThreadPool(...numbers: number[]): Promise<number>
  }
  /** Returns the memory address of `bytes`. It is below 2^53 on all supported platforms. */
  addressOf(bytes: ArrayBufferView): number
}

/** Returns the FFI interface, or null if the platform is not Linux or koffi cannot be loaded. */
export function loadFfiLibrary(): FfiLibrary | null {
  if (process.platform !== 'linux') return null
  try {
    const koffi = createRequire(import.meta.url)('koffi')
    const processLibrary = koffi.load(null)
    return {
      bindCFunction(declaration) {
        const call = processLibrary.func(declaration)
        return Object.assign(call, { inThreadPool: promisify(call.async) })
      },
      addressOf: (bytes) => Number(koffi.address(bytes)),
    }
  } catch {
    return null
  }
}

/** Returns a function that gives glibc's free memory back to the OS. With another libc, it does nothing. */
export function bindMallocTrim(): () => void {
  try {
    const trim = loadFfiLibrary()?.bindCFunction('int malloc_trim(size_t)')
    return () => trim?.(0)
  } catch {
    return () => {}
  }
}
