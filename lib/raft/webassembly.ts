// Types for the subset of the WebAssembly API that this package uses. TypeScript declares it only in the DOM
// library, which would also expose browser globals to server code.

/** An opaque compiled module. It can be posted to other threads. */
export type WasmModule = object
export type WasmMemory = { readonly buffer: ArrayBuffer; grow(pages: number): number }
export type WasmFunction = (...values: number[]) => number
export type WasmImports = Record<string, WasmFunction>

type WebAssemblyApi = {
  readonly compile: (bytes: Uint8Array) => Promise<WasmModule>
  readonly Module: {
    readonly imports: (module: WasmModule) => readonly { readonly module: string; readonly name: string }[]
  }
  readonly Instance: new (
    module: WasmModule,
    imports: Record<string, WasmImports>,
  ) => { readonly exports: unknown }
}

export const webAssembly = (globalThis as unknown as { readonly WebAssembly: WebAssemblyApi }).WebAssembly
