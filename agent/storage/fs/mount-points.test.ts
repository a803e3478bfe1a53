// Tests the list of mount points in a process that can open no more files.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'

const LINUX_ONLY = { skip: process.platform !== 'linux' && 'linux: the test runs only on Linux' }

test('no disk seems unmounted while no file descriptor is free', LINUX_ONLY, () => {
  const script = `
    const { listMountPoints } = require('./mount-points.ts')
    listMountPoints()
    assert.throws(() => { for (;;) fs.openSync('/dev/null') }, /EMFILE/)
    fs.writeSync(1, listMountPoints().join('\\n'))`
  const args = ['-c', 'ulimit -n 100 && exec "$0" -e "$1"', process.execPath, script]
  assert.match(execFileSync('sh', args, { cwd: import.meta.dirname, encoding: 'utf8' }), /^\/proc$/m)
})
