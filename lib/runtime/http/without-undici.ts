// Keeps Node.js from loading undici, its implementation of `fetch`, in threads that do not call `fetch`.
// Loading it takes about 0.1 CPU-seconds and 10 MB per thread (docs/decisions/0044).

import { StandaloneHeaders } from './headers.ts'

/** Call this before the first module that imports `node:http` or uses `Headers` is loaded. */
export function avoidLoadingUndici(): void {
  // An `import` of a built-in module reads all of its exports, and these three are getters that load undici.
  // The globals of the same names remain.
  const http = process.getBuiltinModule('node:http')
  for (const name of ['WebSocket', 'CloseEvent', 'MessageEvent']) Reflect.deleteProperty(http, name)
  // ConnectRPC uses the global `Headers`, but nothing else of undici.
  // Overwriting the global without deleting it first would load undici too.
  Reflect.deleteProperty(globalThis, 'Headers')
  Object.assign(globalThis, { Headers: StandaloneHeaders })
}
