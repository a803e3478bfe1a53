// Loads the compiled core from raft.wasm.br. Compression shrinks the committed file from 9 MB to 1.5 MB and
// costs about 30 ms at startup. Node has supported Brotli since version 12.
import { readFileSync } from 'node:fs'
import { brotliDecompressSync } from 'node:zlib'
import { type WasmModule, webAssembly } from './webassembly.ts'

/** More than the size of the module, so that it is decompressed into one buffer instead of many. */
const OUTPUT_BUFFER_BYTES = 12 * 1024 * 1024

/** Returns the decompressed WebAssembly module. */
export const readWasmBytes = (): Uint8Array =>
  brotliDecompressSync(readFileSync(new URL('./raft.wasm.br', import.meta.url)), {
    chunkSize: OUTPUT_BUFFER_BYTES,
  })

let compiledModule: Promise<WasmModule> | null = null

/**
 * Compiles the module, once per thread. Post the result to other threads so that they need not compile it.
 */
export const compileCore = (): Promise<WasmModule> => {
  compiledModule ??= webAssembly.compile(readWasmBytes())
  return compiledModule
}
