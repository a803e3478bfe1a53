// Imported first: what Node has compiled once it need not compile again, and a start takes half the time.
// Refuses: to complain where the folder cannot be written; then nothing is kept.

import { enableCompileCache } from 'node:module'
import { join } from 'node:path'

// Threads and further processes find it by the variable alone.
process.env.NODE_COMPILE_CACHE ??= join(import.meta.dirname, '../node_modules/.cache/skep')
enableCompileCache()
