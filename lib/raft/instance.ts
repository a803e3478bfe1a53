// Wraps one WebAssembly instance: exported calls, linear memory, imports and panic handling. Contains no Raft
// logic.
import { RaftPanic } from './errors.ts'
import { type MemoryViews, makeWriter, putEntries, type Writer } from './layout.ts'
import type { ReadEntries } from './types.ts'
import { type Exit, makeWasi, type WasiEnvironment } from './wasi.ts'
import { type WasmFunction, type WasmMemory, type WasmModule, webAssembly } from './webassembly.ts'

export type Instance = {
  /** Calls an exported function. After a panic, this and every later call throws the same `RaftPanic`. */
  readonly call: (name: string, a?: number, b?: number, c?: number) => number
  /** Returns views of the current linear memory. Growing the memory detaches earlier views. */
  readonly linear: () => MemoryViews
  /** The `readEntries` callback of each group, by handle. */
  readonly readers: Map<number, ReadEntries>
}

const WASM_PAGE_BYTES = 64 * 1024
/** Room for the Go runtime's own structures, beside the heap. */
const GO_RUNTIME_BYTES = 4 * 1024 * 1024
const WASI_MODULE_NAME = 'wasi_snapshot_preview1'
/** Error message for a reentrant call from `readEntries`, which would corrupt the Go stack. */
const REENTRY_MESSAGE = 'readEntries must not call the core'

/** Starts the Go runtime, with room for a heap of `reserveBytes` in the linear memory. */
export function startInstance(module: WasmModule, world: WasiEnvironment, reserveBytes = 0): Instance {
  const needed = webAssembly.Module.imports(module).filter((i) => i.module === WASI_MODULE_NAME)
  const wasi = makeWasi(
    world,
    needed.map((i) => i.name),
  )
  const readers: Instance['readers'] = new Map()
  const read_entries = makeReadEntriesImport(readers, () => linear())
  const wasm = new webAssembly.Instance(module, { [WASI_MODULE_NAME]: wasi.imports, skep: { read_entries } })
  const exports = wasm.exports as Record<string, WasmFunction>
  const linearMemory = (wasm.exports as { memory: WasmMemory }).memory
  wasi.attach(linearMemory)
  // Go uses the memory that exists when it starts before it asks for more. The pages are not touched yet.
  if (reserveBytes > 0) linearMemory.grow(Math.ceil((reserveBytes + GO_RUNTIME_BYTES) / WASM_PAGE_BYTES))

  let views: MemoryViews = createMemoryViews(linearMemory.buffer)
  const linear = (): MemoryViews => {
    const buffer = linearMemory.buffer
    if (views.buffer !== buffer) views = createMemoryViews(buffer)
    return views
  }
  let panic: RaftPanic | null = null
  let inside = false
  const call = (name: string, a = 0, b = 0, c = 0): number => {
    if (panic !== null) throw panic
    if (inside) throw new Error(REENTRY_MESSAGE)
    inside = true
    try {
      return exports[name]!(a, b, c)
    } catch (thrown) {
      panic = describePanic(thrown, wasi.output())
      throw panic
    } finally {
      inside = false
    }
  }
  call('_initialize')
  return { call, linear, readers }
}

function createMemoryViews(buffer: ArrayBuffer): MemoryViews {
  return {
    buffer,
    bytes: new Uint8Array(buffer),
    view: new DataView(buffer),
  }
}

function describePanic(thrown: unknown, printed: string): RaftPanic {
  // Go prints "panic: text", possibly further panics, an empty line and the stack. Then it traps or exits.
  const panicMessage = /(?:panic|fatal error): ([\s\S]*?)(?:\n\n|\n?$)/.exec(printed)?.[1]
  if (panicMessage !== undefined) return new RaftPanic(panicMessage, printed)
  const isExit = typeof thrown === 'object' && thrown !== null && 'exitCode' in thrown
  const text = isExit ? `exit code ${(thrown as Exit).exitCode}` : String(thrown)
  return new RaftPanic(`the Raft core was interrupted: ${text}`, printed, { cause: thrown })
}

/**
 * Creates the `read_entries` import. It returns the number of bytes written, 0 if the entries are gone, or
 * the negated required size if the buffer is too small.
 */
function makeReadEntriesImport(readers: Instance['readers'], linear: () => MemoryViews): WasmFunction {
  let waiting: Writer | null = null
  return (handle, from, to, maxBytes, at, size) => {
    if (waiting === null) {
      const entries = readers.get(handle)?.(from, to, maxBytes) ?? null
      if (entries === null || entries.length === 0) return 0
      waiting = makeWriter(64 * 1024)
      putEntries(waiting, entries)
    }
    const { bytes, length } = waiting
    if (length > size >>> 0) return -length
    linear().bytes.set(bytes.subarray(0, length), at >>> 0)
    waiting = null
    return length
  }
}
