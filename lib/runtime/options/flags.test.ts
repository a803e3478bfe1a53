// Tests `--help-all` with a small option table.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { newCommand } from '../command.ts'
import { addFlags } from './flags.ts'
import type { OptionTable } from './options.ts'
import { choiceOption, SWITCH } from './values.ts'

type Config = { readonly color: 'red' | 'green'; readonly verbose: boolean }

const TABLE: OptionTable<Config> = {
  options: {
    color: {
      flag: 'color',
      group: 'all',
      type: choiceOption('red', 'green'),
      default: 'red',
      description: 'Color.',
    },
    verbose: { flag: 'verbose', group: 'all', type: SWITCH, default: true, description: 'Log more.' },
  },
  prefix: 'X',
  otherVariables: [],
  programs: 'x',
  common: ['color'],
  validate: () => null,
}

test('--help shows the common options, and --help-all every option', () => {
  const help = (flag: string): string => {
    let text = ''
    const command = addFlags(newCommand('x', ''), TABLE).configureOutput({ writeOut: (out) => (text += out) })
    assert.throws(() => command.parse([flag], { from: 'user' }), { exitCode: 0 })
    return text
  }
  const shown = (text: string) => ['--color', '--verbose', '--help-all'].filter((f) => text.includes(f))
  assert.deepEqual(shown(help('--help')), ['--color', '--help-all'])
  assert.deepEqual(shown(help('--help-all')), ['--color', '--verbose', '--help-all'])
  assert.throws(
    () => addFlags(newCommand('x', ''), TABLE).parse(['--verbos'], { from: 'user' }),
    /Did you mean --verbose/,
  )
})
