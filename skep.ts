#!/usr/bin/env node
// Entry point of the `skep` command. It runs cli/main.ts, from the bundle cache if possible. Keep this file
// small: unless NODE_COMPILE_CACHE is set, Node.js strips its types at every start.

import './lib/runtime/startup/compile-cache.ts'

const { cachedBundleUrl } = await import('./lib/runtime/startup/bundle-cache.ts')
const bundle = cachedBundleUrl(import.meta.dirname)
const { main } = await (bundle === null ? import('./cli/main.ts') : import(bundle))
await main()
