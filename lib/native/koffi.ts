// Loads Koffi, the foreign function interface, at the first use. Importing a module of this library loads no
// native code, and works on every platform. Addresses are passed as numbers, because they are below 2^53.

import { createRequire } from 'node:module'
import { getSystemErrorName, promisify } from 'node:util'
import type * as Koffi from 'koffi'

let koffi: typeof Koffi | undefined
let loadFailure: string | undefined

/** Returns why native calls are unavailable, or undefined if they are available. */
function findProblem(): string | undefined {
  const { arch, env, platform } = process
  if (env.SKEP_NO_NATIVE) return 'SKEP_NO_NATIVE is set; unset it'
  if (platform !== 'linux' || !['x64', 'arm64'].includes(arch)) return `this is ${platform} on ${arch}`
  try {
    if (loadFailure === undefined) koffi ??= createRequire(import.meta.url)('koffi')
  } catch (error) {
    loadFailure = `koffi cannot be loaded (${(error as Error).message.split('\n')[0]}); reinstall Skep`
  }
  return loadFailure
}

/** True if native calls are available. Code that only gains speed from them checks this and falls back. */
export function hasNativeCalls(): boolean {
  return findProblem() === undefined
}

/** Throws an error that names `feature` and the reason, unless native calls are available. */
export function requireNativeCalls(
  feature: string,
  ErrorClass: new (message: string) => Error = Error,
): void {
  const problem = findProblem()
  if (problem !== undefined)
    throw new ErrorClass(`${feature} needs native calls on Linux (x64 or arm64), but ${problem}`)
}

/** Returns Koffi. Throws if native calls are unavailable. */
export function loadKoffi(): typeof Koffi {
  if (koffi === undefined) requireNativeCalls('this operation')
  return koffi!
}

type Argument = number | string | ArrayBufferView | null
export type CFunction = {
  (...args: Argument[]): number
  /** Calls the function on Node's thread pool. The memory that it uses must stay referenced meanwhile. */
  inThreadPool(...args: Argument[]): Promise<number>
}

/**
 * Returns the function of this process that has the C `declaration`. It is bound at its first call, which
 * throws if native calls are unavailable or the symbol is missing.
 */
export function declareFunction(declaration: string): CFunction {
  let bound: ReturnType<Koffi.LibraryHandle['func']> | undefined
  const bind = () => (bound ??= loadKoffi().load(null).func(declaration))
  return Object.assign((...args: Argument[]) => bind()(...args), {
    inThreadPool: async (...args: Argument[]) => (await promisify(bind().async)(...args)) as number,
  })
}

/** Returns errno of this thread's last call. */
export function errno(): number {
  return loadKoffi().errno()
}

/** Returns the name of errno, such as EAGAIN. */
export function errnoName(): string {
  return getSystemErrorName(-errno())
}

/**
 * Returns the `result` of a call. If it is negative, throws an error with `code` and `syscall`, like Node's.
 */
export function checked(result: number, syscall: string): number {
  if (result >= 0) return result
  const code = errnoName()
  throw Object.assign(new Error(`${syscall} failed with ${code}`), { code, syscall })
}
