// Tests operator option parsing: precedence, `--print-config` and error messages.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { UsageError } from '@skep/runtime/command.ts'
import { parseOperatorOptions } from './config.ts'

test('a flag overrides its environment variable, which overrides the default', () => {
  const { config } = parseOperatorOptions(['--namespaces=a, b', '--leader-elect'], {
    SKEP_OPERATOR_NAMESPACES: 'c',
    SKEP_OPERATOR_WORKERS: '9',
    SKEP_OPERATOR_LEADER_ELECT: 'off',
  })
  assert.deepEqual(config.namespaces, ['a', 'b'])
  assert.equal(config.workers, 9)
  assert.equal(config.leaderElect, true)
  assert.equal(config.metricsPort, 8080)
  assert.equal(parseOperatorOptions(['--leader-elect=off'], {}).config.leaderElect, false)
})

test('--print-config shows the source of each value', () => {
  const { configText } = parseOperatorOptions(['--print-config', '--metrics-port', '0'], {
    SKEP_OPERATOR_LEASE: 'x',
  })
  assert.match(configText ?? '', /--metrics-port.*\nmetrics-port: 0$/m)
  assert.match(configText ?? '', /SKEP_OPERATOR_LEASE.*\nlease: x$/m)
  assert.match(configText ?? '', /default.*\nworkers: 4$/m)
})

test('errors name the invalid option or value', () => {
  for (const [args, expected] of [
    [['--workers', '65'], /--workers is "65": it must be .* from 1 to 64/],
    [['--metrics-port', 'x'], /--metrics-port/],
    [['--leader-elect=maybe'], /--leader-elect .* must be on or off/],
    [['--namespaces', 'Not_A_Name'], /Not_A_Name/],
    [['--log-level', 'loud'], /must be one of debug/],
  ] as const)
    assert.throws(
      () => parseOperatorOptions(args, {}),
      (error) => error instanceof UsageError && expected.test(error.message),
    )
  assert.throws(() => parseOperatorOptions(['--worker', '1'], {}), /--workers/)
})
