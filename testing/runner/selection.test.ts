// Tests which files and options a run gets.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseRunnerOptions } from './options.ts'
import { groupByProcess, isAffected } from './selection.ts'

test('a change affects the tests that load the file, also through a package name or in a thread', () => {
  const testFile = 'agent/storage/database/database.test.ts'
  for (const path of [
    testFile,
    'agent/storage/database/table.ts',
    'agent/storage/database/thread.ts',
    'agent/storage/testdata/cases.txt',
    'lib/runtime/concurrency.ts',
  ])
    assert.ok(isAffected(testFile, [path]), path)
  assert.ok(!isAffected(testFile, ['README.md', 'operator/main.ts', 'agent/session/testdata/cases.txt']))
})

test('only the fast files below one folder share a process', () => {
  const [shared, single] = [
    ['a/b/x.test.ts', 'a/b/c/y.test.ts'],
    ['a/b/z.slow.test.ts', 'a/b/z.kube.ts', 'a/d/x.test.ts'],
  ]
  assert.deepEqual(groupByProcess([...single, ...shared]), [shared, ...single.map((file) => [file])])
})

test('a suite gets the arguments that the runner does not know', () => {
  const args = ['--seed', '7', '--test-name-pattern', 'kill', '--keep', '--junit=a.xml']
  const { suiteArgs, namePatterns, junit } = parseRunnerOptions(args, true)
  assert.deepEqual([suiteArgs, namePatterns, junit], [['--seed', '7', '--keep'], ['kill'], 'a.xml'])
  assert.throws(() => parseRunnerOptions(args, false), /--seed/)
})
