// Tests that the documented options and metrics are those of the agent.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { renderOptionsDocument } from './agent-options.ts'

test('docs/reference/agent-options.md matches the option table (npm run generate -- docs)', () => {
  assert.equal(
    readFileSync(new URL('../docs/reference/agent-options.md', import.meta.url), 'utf8'),
    renderOptionsDocument(),
  )
})
