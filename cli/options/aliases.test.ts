// Tests deprecated names and `--help-all` with a small option table.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { newCommand } from '../command.ts'
import { addFlagAliases, flagWarnings, replaceDeprecatedCommand } from './aliases.ts'
import { addFlags, resolveConfig } from './flags.ts'
import { mergeLayers } from './layers.ts'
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
  groups: { all: 'All' },
  prefix: 'X',
  otherVariables: [],
  programs: 'x',
  common: ['color'],
  aliases: {
    options: { hue: 'color', loud: 'verbose' },
    values: { color: { lime: 'green' } },
    removed: { ink: 'ink is free' },
  },
  derive: (config) => config,
  validate: () => null,
}

const parse = (args: string[], environment = {}) =>
  resolveConfig(addFlags(newCommand('x', ''), TABLE).parse(args, { from: 'user' }), TABLE, environment)

test('a deprecated flag sets the current option and causes a warning', () => {
  const { config, sources, warnings } = parse(['--hue', 'green', '--no-loud'])
  assert.deepEqual([config, sources.get('color')], [{ color: 'green', verbose: false }, 'flag'])
  assert.match(warnings.join('\n'), /^--hue is deprecated.*use --color\n--no-loud is .*use --no-verbose$/)
  assert.equal(parse(['--loud'], { X_VERBOSE: 'off' }).config.verbose, true)
  assert.deepEqual(parse(['--color=green', '--no-verbose']).warnings, [])
})

test('deprecated variables, keys and values work, and the current name wins over them', () => {
  const { config, warnings } = parse([], { X_HUE: 'lime' })
  assert.equal(config.color, 'green')
  assert.match(warnings.join('\n'), /^X_HUE is deprecated.*use X_COLOR\n.*value lime is .*use green$/)
  assert.equal(parse([], { X_COLOR: 'red', X_HUE: 'green' }).config.color, 'red')
  for (const [text, color] of [
    ['hue: green', 'green'],
    ['color: red\nhue: green', 'red'],
    ['color:\nhue: green', 'green'],
  ] as const) {
    const layered = mergeLayers(TABLE, { flags: new Map(), environment: {}, file: { path: 'x.yaml', text } })
    assert.ok(layered.ok)
    assert.equal(layered.config.color, color)
    assert.match(layered.warnings.join('\n'), /^x\.yaml: hue is deprecated.*use color$/)
  }
})

test('a removed option is ignored with a warning, as a flag, a variable or a key', () => {
  const { config, warnings } = parse(['--ink', 'blue'], { X_INK: 'blue' })
  assert.deepEqual(config, parse([]).config)
  assert.match(
    warnings.join('\n'),
    /^--ink is deprecated, has no effect.*ink is free\nX_INK is .*ink is free$/,
  )
  const file = { path: 'x.yaml', text: 'ink: blue' }
  const layered = mergeLayers(TABLE, { flags: new Map(), environment: {}, file })
  assert.ok(layered.ok)
  assert.match(layered.warnings.join('\n'), /^x\.yaml: ink is deprecated.*ink is free$/)
})

test('commands and flags outside an option table can be renamed', () => {
  const aliases = { commands: { ls: 'list' }, options: { every: 'all' } }
  const warnings: string[] = []
  const rename = (...args: string[]) => replaceDeprecatedCommand(args, aliases, (text) => warnings.push(text))
  assert.deepEqual(
    [rename('ls', 'ls'), rename('constructor'), rename()],
    [['list', 'ls'], ['constructor'], []],
  )
  assert.equal(warnings.length, 1)
  const command = addFlagAliases(newCommand('x', '').option('-a, --all'), aliases)
  assert.equal(command.parse(['--every'], { from: 'user' }).opts().all, true)
  assert.equal(flagWarnings(command).length, 1)
})

test('--help shows the common options, --help-all every option, and neither a deprecated one', () => {
  const help = (flag: string): string => {
    let text = ''
    const command = addFlags(newCommand('x', ''), TABLE).configureOutput({ writeOut: (out) => (text += out) })
    assert.throws(() => command.parse([flag], { from: 'user' }), { exitCode: 0 })
    return text
  }
  const shown = (text: string) =>
    ['--color', '--verbose', '--help-all', '--hue'].filter((f) => text.includes(f))
  assert.deepEqual(shown(help('--help')), ['--color', '--help-all'])
  assert.deepEqual(shown(help('--help-all')), ['--color', '--verbose', '--help-all'])
  assert.throws(() => parse(['--verbos']), /Did you mean --verbose/)
})
