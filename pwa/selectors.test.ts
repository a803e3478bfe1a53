// Tests that the CSS classes in the web UI's DOM queries exist. The compiler cannot check selector strings.

import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'

/** Matches a call such as `closest('.a')` and a constant such as `NAME_SELECTOR = '.a'`. */
const SELECTOR = /(?:(?:querySelector(?:All)?|closest)(?:<\w+>)?\(|_SELECTOR = )'([^']*)'/g

test('every class in a DOM query is set by a component', () => {
  const source = globSync('**/*.{ts,tsx}', {
    cwd: import.meta.dirname,
    exclude: ['node_modules', 'e2e', '**/*.test.ts'],
  })
    .map((path) => readFileSync(join(import.meta.dirname, path), 'utf8'))
    .join('\n')
  const rendered = new Set(source.matchAll(/class="([^"]*)"/g).flatMap(([, names]) => names!.split(' ')))
  const queried = [...source.matchAll(SELECTOR)].flatMap(([, text]) => text!.match(/(?<=\.)[\w-]+/g) ?? [])
  assert.notEqual(queried.length, 0)
  for (const name of queried) assert.ok(rendered.has(name), `no component has the class "${name}"`)
})
