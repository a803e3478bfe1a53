// Runs the cases in testdata/. Each shows the torrent's lifecycle, and the rule and the step that follow.
//
//   given KEY=VALUE...        starts from a running download, and sets these facts or fields of its record
//   set KEY=VALUE...          changes facts or fields
//   send KIND KEY=VALUE...    applies a message

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { type Case, runCases } from '@skep/testing/datadriven.ts'
import { RECORD_DEFAULTS } from '../state/record.ts'
import { applyMessage, type Failure, INITIAL_LIFECYCLE, type Lifecycle, type Message } from './lifecycle.ts'
import { type Facts, nextStep, RULES } from './plan.ts'

const FILES = ['download', 'seed', 'moves', 'choices', 'faults'].map(
  (name) => new URL(`testdata/${name}.txt`, import.meta.url),
)

const RUNNING_DOWNLOAD: Facts = {
  record: { ...RECORD_DEFAULTS, completedEvent: 'done' },
  lifecycle: applyMessage(INITIAL_LIFECYCLE, { kind: 'check started' }),
  phase: 'running',
  isQueued: false,
  files: 'placed',
  isMetadataLoaded: true,
  data: 'incomplete',
  isInUse: false,
  discovery: 'announcing',
  request: null,
  claim: null,
}

const FAILURES: Record<string, Failure> = {
  disk: { problem: { code: 'EIO', message: 'disk' } },
  state: { problem: { code: 'EIO', message: 'state' }, isStateFault: true },
  missing: {
    problem: { code: 'missing-files', message: 'missing' },
    unavailableFiles: { paths: [], fingerprintAtFailure: 'gone' },
  },
}

function parseValue(key: string, text: string): unknown {
  if (key === 'failure') return FAILURES[text]
  return /^(true|false|null|[\d[{])/.test(text) ? JSON.parse(text) : text
}

function applyCase(before: Facts, { command, args, options }: Case): Facts {
  const fields = Array.from(options, ([key, text]) => [key, parseValue(key, text)] as const)
  if (command === 'send') {
    const message = { kind: args.join(' '), ...Object.fromEntries(fields) } as Message
    return { ...before, lifecycle: applyMessage(before.lifecycle, message) }
  }
  const facts = structuredClone(command === 'given' ? RUNNING_DOWNLOAD : before)
  for (const [key, value] of fields) {
    assert.ok(key in facts || key in facts.record, `unknown key ${key}`)
    Reflect.set(key in facts ? facts : facts.record, key, value)
  }
  return facts
}

function describe({ check, failure, finalMoveFailure }: Lifecycle): string[] {
  return [
    check.status === 'requested' && `pending check, choice: ${check.onConflict ?? 'none'}`,
    failure && `failure: ${failure.problem.message}`,
    finalMoveFailure && `failure of the final move: ${finalMoveFailure.problem.message}`,
  ].filter((line) => typeof line === 'string')
}

for (const file of FILES)
  test(`the planner decides as in ${file.pathname.split('/').at(-1)}`, async () => {
    let facts = RUNNING_DOWNLOAD
    await runCases(file, (c) => {
      facts = applyCase(facts, c)
      const rule = RULES.find((rule) => rule(facts) !== null)
      return [...describe(facts.lifecycle), `${rule?.name ?? 'no rule'}: ${nextStep(facts)}`].join('\n')
    })
  })

test('each rule decides a case', () => {
  const text = FILES.map((file) => readFileSync(file, 'utf8')).join()
  for (const { name } of RULES) assert.ok(text.includes(`\n${name}: `), name)
})
