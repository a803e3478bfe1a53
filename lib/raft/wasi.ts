// Minimal WASI preview 1 host for the Go runtime. The caller supplies the clock and randomness, and printed
// output is captured. There are no files, arguments, environment or real sleeps, so a seed reproduces a run.
// All other functions return ENOSYS.
import type { WasmImports, WasmMemory } from './webassembly.ts'

/** The core's sources of nondeterminism. */
export type WasiEnvironment = {
  /** Returns a random number in [0, 1), for election timeout jitter and the Go runtime's hashing. */
  readonly random: () => number
  /** Monotonic clock in milliseconds, used only by the garbage collector. */
  readonly now: () => number
}

/** Thrown by `proc_exit` to unwind the core. The caller converts it to a `RaftPanic`. */
export type Exit = { readonly exitCode: number }

export type Wasi = {
  readonly imports: WasmImports
  /** Sets the instance's memory. Call it after instantiation. */
  readonly attach: (memory: WasmMemory) => void
  /** Returns the most recent output of the Go runtime. */
  readonly output: () => string
}

const ENOSYS = 52
const EBADF = 8
const MAX_OUTPUT_CHARACTERS = 64 * 1024

export function makeWasi(environment: WasiEnvironment, names: readonly string[]): Wasi {
  let memory: WasmMemory
  let text = ''
  /** Milliseconds that Go asked to sleep (`poll_oneoff`). The clock jumps ahead instead of blocking. */
  let slept = 0
  const view = (): DataView => new DataView(memory.buffer)
  const nanoseconds = (): bigint => BigInt(Math.floor((environment.now() + slept) * 1e6))

  const implemented: Record<string, (...words: number[]) => number> = {
    args_sizes_get: (count, size) => zeroTwo(count, size),
    environ_sizes_get: (count, size) => zeroTwo(count, size),
    args_get: () => 0,
    environ_get: () => 0,
    sched_yield: () => 0,
    fd_prestat_get: () => EBADF,
    clock_time_get: (_clock, _precision, at) => {
      view().setBigUint64(at >>> 0, nanoseconds(), true)
      return 0
    },
    random_get: (at, length) => {
      const bytes = new Uint8Array(memory.buffer, at >>> 0, length >>> 0)
      for (let i = 0; i < bytes.length; i++) bytes[i] = Math.floor(environment.random() * 256)
      return 0
    },
    fd_write: (_fd, vectors, count, written) => {
      const v = view()
      let total = 0
      for (let k = 0, o = vectors >>> 0; k < count; k++, o += 8) {
        const length = v.getUint32(o + 4, true)
        text += new TextDecoder().decode(new Uint8Array(memory.buffer, v.getUint32(o, true), length))
        total += length
      }
      if (text.length > MAX_OUTPUT_CHARACTERS) text = text.slice(-MAX_OUTPUT_CHARACTERS)
      v.setUint32(written >>> 0, total, true)
      return 0
    },
    // Reports one event, for the first subscription. A clock subscription has its timeout at offset 24, in
    // nanoseconds.
    poll_oneoff: (subscriptions, events, _count, ready) => {
      const v = view()
      const from = subscriptions >>> 0
      const to = events >>> 0
      if (v.getUint8(from + 8) === 0) slept += Number(v.getBigUint64(from + 24, true)) / 1e6
      v.setBigUint64(to, v.getBigUint64(from, true), true)
      v.setUint16(to + 8, 0, true)
      v.setUint8(to + 10, v.getUint8(from + 8))
      v.setUint32(ready >>> 0, 1, true)
      return 0
    },
    proc_exit: (code) => {
      const exit: Exit = { exitCode: code }
      throw exit
    },
  }
  const zeroTwo = (a: number, b: number): number => {
    view().setUint32(a >>> 0, 0, true)
    view().setUint32(b >>> 0, 0, true)
    return 0
  }
  const imports: WasmImports = {}
  for (const name of names) imports[name] = implemented[name] ?? ((): number => ENOSYS)
  return {
    imports,
    attach: (m) => {
      memory = m
    },
    output: () => text,
  }
}
