// Tests the `bin/skep` launcher and the systemd unit.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import {
  chmodSync,
  cpSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'

const ROOT = join(import.meta.dirname, '../..')
const skipReason = process.platform === 'win32' && 'posix: the launcher is a shell script'

function createTempFolder(t: TestContext): string {
  const path = mkdtempSync(join(tmpdir(), 'skep launcher '))
  t.after(() => rmSync(path, { recursive: true, force: true }))
  return path
}

test('follows a chain of symlinks and uses the bundled Node.js instead of the one in PATH', {
  skip: skipReason,
}, (t) => {
  const at = createTempFolder(t)
  for (const name of ['bin', 'elsewhere']) mkdirSync(join(at, name))
  symlinkSync(join(ROOT, 'bin/skep'), join(at, 'elsewhere/skep'))
  symlinkSync('../elsewhere/skep', join(at, 'bin/skep'))
  const other = join(at, 'bin/node')
  writeFileSync(other, '#!/bin/sh\necho "the wrong Node.js"\nexit 99\n')
  chmodSync(other, 0o755)
  const env = { PATH: `${join(at, 'bin')}:/usr/bin:/bin` }
  const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { version: string }
  const done = spawnSync('skep', ['--version'], { cwd: at, env, encoding: 'utf8' })
  assert.deepEqual([done.status, done.stdout, done.stderr], [0, `${version}\n`, ''])
})

test('suggests `npm ci` when the dependencies are not installed', { skip: skipReason }, (t) => {
  const at = createTempFolder(t)
  mkdirSync(join(at, 'bin'))
  cpSync(join(ROOT, 'bin/skep'), join(at, 'bin/skep'))
  const done = spawnSync(join(at, 'bin/skep'), ['--version'], { encoding: 'utf8' })
  assert.equal(done.status, 70)
  assert.match(done.stderr, /^skep: .*\/node_modules\/\.bin\/node is missing; run npm ci in /)
})

const hasSystemdAnalyze = spawnSync('systemd-analyze', ['--version']).status === 0

test('systemd-analyze accepts the unit without warnings', {
  skip: !hasSystemdAnalyze && 'systemd-analyze: not installed',
}, (t) => {
  const at = createTempFolder(t)
  const unit = readFileSync(join(ROOT, 'manifests/systemd/skep.service'), 'utf8')
  const path = join(at, 'skep.service')
  // Point the unit at this checkout, because systemd checks that the executable exists.
  writeFileSync(path, unit.replaceAll('/opt/skep', ROOT))
  const done = spawnSync('systemd-analyze', ['verify', path], { encoding: 'utf8' })
  assert.deepEqual([done.status, done.stderr], [0, ''])
  assert.match(unit, /^LoadCredential=network\.key:/m)
})
