// Tests that `skep discover` and `skep multicast --listen` are portable: they must not statically import the
// Linux-only native bindings.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { test } from 'node:test'

const ROOT = resolve(import.meta.dirname, '../..')

/**
 * Returns the project files that `path` statically imports, directly or indirectly, each mapped to its
 * importer.
 */
function collectImports(path: string, by: string, seen: Map<string, string>): Map<string, string> {
  if (seen.has(path)) return seen
  seen.set(path, by)
  const text = readFileSync(join(ROOT, path), 'utf8')
  for (const [, types, name] of text.matchAll(
    /^(?:import|export)\s+(type\s)?(?:[^'"]*?\sfrom\s+)?'([^']+)'/gm,
  )) {
    const own = name!.replace(/^@skep\/(\w+)\/(.*)$/, `${ROOT}/$1/$2`)
    if (types !== undefined || !own.endsWith('.ts')) continue
    collectImports(relative(ROOT, resolve(ROOT, dirname(path), own)), path, seen)
  }
  return seen
}

for (const command of ['tracker/commands/discover.ts', 'tracker/multicast/main.ts'])
  test(`${command} does not statically import the native libc bindings`, () => {
    const files = collectImports(command, '', new Map())
    assert.ok(files.has('tracker/multicast/discovery/discover.ts'))
    assert.equal(files.get('tracker/native/libc.ts'), undefined)
  })
