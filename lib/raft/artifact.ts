// Loads the compiled core from raft.wasm.zst. Compression shrinks the committed file from 9 MB to 1.7 MB and
// costs about 20 ms at startup.
import { readFileSync } from 'node:fs'
import { zstdDecompressSync } from 'node:zlib'
import { type WasmModule, webAssembly } from './webassembly.ts'

/** More than the size of the module, so that it is decompressed into one buffer instead of many. */
const OUTPUT_BUFFER_BYTES = 12 * 1024 * 1024

/** Returns the decompressed WebAssembly module. */
export function readWasmBytes(): Uint8Array {
  return zstdDecompressSync(readFileSync(new URL('./raft.wasm.zst', import.meta.url)), {
    chunkSize: OUTPUT_BUFFER_BYTES,
  })
}

let compiledModule: Promise<WasmModule> | null = null

/** Compiles the module, once per thread. */
export function compileCore(): Promise<WasmModule> {
  compiledModule ??= webAssembly.compile(readWasmBytes())
  return compiledModule
}
