// Requires a run of artifact.slow.test.ts after each change of the WebAssembly module or of its sources.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { hashBuildFiles, VERIFIED_HASH_PATH } from './fixtures/build-hash.ts'

test('the module and its sources are those that were last compared', () => {
  assert.equal(
    hashBuildFiles(),
    readFileSync(VERIFIED_HASH_PATH, 'utf8').trim(),
    'raft.wasm.zst or core/ has changed: run lib/raft/core/build.sh, and then REWRITE=1 npm test -- lib/raft/artifact.slow.test.ts',
  )
})
