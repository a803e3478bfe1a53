// Generates documentation from an option table: commented YAML with the effective values (`--print-config`),
// and Markdown tables.

import { stringify } from 'yaml'
import type { Sources } from './layers.ts'
import { type Key, keysOf, type OptionTable, optionOf, variableOf } from './options.ts'
import type { Plain } from './values.ts'

/** Returns an option's effective value in configuration file form. */
export function shownValue<C>(table: OptionTable<C>, config: C, key: Key<C>): Plain {
  return optionOf(table, key).type.show(config[key])
}

export function defaultText<C>(table: OptionTable<C>, key: Key<C>): string {
  const option = optionOf(table, key)
  if (option.defaultText !== undefined) return option.defaultText
  const shown = option.type.show(option.default)
  if (shown === null || (Array.isArray(shown) && shown.length === 0)) return 'none'
  return Array.isArray(shown) ? shown.join(',') : String(shown)
}

/** Returns a configuration file with the effective values and their documentation as comments. */
export function printConfig<C>(
  table: OptionTable<C>,
  config: C,
  sources: Sources<C>,
  file: string | null,
): string {
  const lines = [
    `# Options of ${table.programs}. Order of precedence: flag, environment variable, file, default.`,
    '# This output is a valid file for --config.',
  ]
  const indent = table.section === undefined ? '' : '  '
  if (table.section !== undefined) lines.push(`${table.section}:`)
  for (const [group, title] of Object.entries(table.groups)) {
    lines.push('', `${indent}# --- ${title} ---`)
    for (const key of keysOf(table)) {
      const { flag, type, sentence, group: own } = optionOf(table, key)
      if (own !== group) continue
      const source = sources.get(key) ?? 'default'
      const from = {
        page: 'changed in the web UI',
        flag: `--${flag}`,
        environment: variableOf(table, flag),
        file: file ?? 'configuration file',
        default: 'default',
      }
      lines.push(
        '',
        `${indent}# ${sentence}`,
        `${indent}# Must be ${type.limits}. Default: ${defaultText(table, key)}. Source: ${from[source]}.`,
      )
      lines.push(
        indent +
          stringify(
            { [flag]: shownValue(table, config, key) },
            { lineWidth: 0, flowCollectionPadding: false, collectionStyle: 'flow' },
          )
            .trim()
            .replace(/^\{(.*)\}$/s, '$1'),
      )
    }
  }
  return `${lines.join('\n')}\n`
}

/** Returns Markdown lines with a heading and a table for each option group. */
export function manualTables<C>(table: OptionTable<C>): string[] {
  const lines: string[] = []
  for (const [group, title] of Object.entries(table.groups)) {
    lines.push('', `## ${title}`, '', '| Option | Value | Default | Description |', '| --- | --- | --- | --- |')
    for (const key of keysOf(table)) {
      const { flag, type, sentence, group: own } = optionOf(table, key)
      const limits = type.limits.replaceAll('|', '\\|')
      if (own === group)
        lines.push(`| \`--${flag}\` | ${limits} | ${defaultText(table, key)} | ${sentence} |`)
    }
  }
  return lines
}
