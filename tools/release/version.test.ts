// Tests that the files that repeat the version agree with package.json, and the tags of release candidates.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { candidateVersionIn, filesToUpdate, VERSION } from './version.ts'

test('all files name the version in package.json; `npm run version` updates them', () => {
  assert.deepEqual([...filesToUpdate(VERSION).keys()], [])
})

test('a new version replaces both versions of the chart, and no other number', () => {
  const files = filesToUpdate('9.8.7-rc.1')
  assert.match(files.get('charts/skep/Chart.yaml')!, /^version: 9\.8\.7-rc\.1\nappVersion: 9\.8\.7-rc\.1$/m)
  assert.match(files.get('README.md')!, /udp:\/\/127\.0\.0\.1:/)
})

test("only the tag of one of this version's release candidates changes the version", () => {
  assert.equal(candidateVersionIn('refs/tags/v1.2.3-rc.10', '1.2.3'), '1.2.3-rc.10')
  for (const ref of ['tags/v1.2.3', 'tags/v1.2.4-rc.1', 'tags/v1.2.3-rc.01', 'heads/v1.2.3-rc.1'])
    assert.equal(candidateVersionIn(`refs/${ref}`, '1.2.3'), undefined, ref)
})
