// Tests that the files that repeat the version agree with package.json.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { filesToUpdate, VERSION } from './version.ts'

test('all files name the version in package.json; `npm run version` updates them', () => {
  assert.deepEqual([...filesToUpdate(VERSION).keys()], [])
})

test('a new version replaces both versions of the chart, and no other number', () => {
  const files = filesToUpdate('9.8.7-rc.1')
  assert.match(files.get('charts/skep/Chart.yaml')!, /^version: 9\.8\.7-rc\.1\nappVersion: 9\.8\.7-rc\.1$/m)
  assert.match(files.get('README.md')!, /udp:\/\/127\.0\.0\.1:/)
})
