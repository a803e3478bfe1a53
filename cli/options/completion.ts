// Generates static completion scripts for bash, zsh and fish from a program's commands and option table.

import { type Command, newCommand, UsageError } from '../command.ts'
import { OK } from '../exit-codes.ts'
import { defaultText } from './manual.ts'
import { keysOf, type OptionTable, optionOf } from './options.ts'

const SHELLS = ['bash', 'zsh', 'fish'] as const

export type Program<C> = {
  /** Command names with their descriptions. */
  readonly commands: readonly (readonly [name: string, note: string])[]
  /** Commands that accept the options in `table`. */
  readonly configured: readonly string[]
  readonly table: OptionTable<C>
  /** Additional flags of those commands, by command name. */
  readonly own?: Readonly<Record<string, readonly OwnFlag[]>>
  /** Subcommands and flags of the other commands. A command with only flags also completes file names. */
  readonly words: Readonly<Record<string, readonly string[]>>
}

export type OwnFlag = {
  /** Flag name without the leading dashes. */
  readonly flag: string
  readonly note: string
}

/** Returns the flags of `command`, all of which must be long flags that take a value. */
export const ownFlags = (command: Command): readonly OwnFlag[] =>
  command.options.map(({ long, description }) => ({ flag: long!.slice(2), note: description }))

/** Implements `skep completion SHELL`. */
export async function completionCommand<C>(args: string[], program: Program<C>): Promise<number> {
  const command = newCommand('skep completion', 'Print completions: source <(skep completion bash)')
  command.argument('<shell>', SHELLS.join(', '))
  await command.parseAsync(args, { from: 'user' })
  process.stdout.write(completion(command.args[0]!, program))
  return OK
}

/** Returns the script for `shell`. Throws `UsageError` for an unsupported shell. */
export function completion<C>(shell: string, program: Program<C>): string {
  if (shell === 'bash') return bash(program)
  if (shell === 'zsh') return zsh(program)
  if (shell === 'fish') return fish(program)
  throw new UsageError(`no completion for the shell ${shell}; expected one of ${SHELLS.join(', ')}`)
}

/** Returns the completions of the commands that do not use the option table. */
const wordsOf = <C>({ words }: Program<C>): [string, readonly string[]][] =>
  Object.entries({ ...words, completion: SHELLS })

const ownOf = <C>({ own }: Program<C>): [string, readonly OwnFlag[]][] => Object.entries(own ?? {})

/** Returns the subcommands, separated by spaces. An empty result means that files are completed. */
const subcommandsOf = (words: readonly string[]): string =>
  words.filter((word) => !word.startsWith('-')).join(' ')

type Row = { flag: string; note: string; choices: readonly string[]; path: boolean; bare: boolean }

/** Returns the flag, description and value kind of every option. */
const rows = <C>({ table }: Program<C>): Row[] => [
  ...keysOf(table).map((key) => {
    const { flag, type, sentence } = optionOf(table, key)
    const note = `${sentence} ${type.limits}; default ${defaultText(table, key)}`
    return { flag, note, choices: type.choices ?? [], path: type.path === true, bare: type.bare === true }
  }),
  { flag: 'config', note: 'read options from a YAML or JSON file', choices: [], path: true, bare: false },
  { flag: 'print-config', note: 'print all options and exit', choices: [], path: false, bare: true },
  { flag: 'help', note: 'show the help', choices: [], path: false, bare: true },
]

function bash<C>(program: Program<C>): string {
  const flags = rows(program)
  const cases = flags
    .filter((row) => row.choices.length > 0)
    .map(
      (row) => `    --${row.flag}) COMPREPLY=($(compgen -W '${row.choices.join(' ')}' -- "$word")); return;;`,
    )
  const own = ownOf(program).map(
    ([name, more]) =>
      `    ${name}) COMPREPLY=($(compgen -W '${[...flags, ...more].map(({ flag }) => `--${flag}`).join(' ')}' -- "$word"));;`,
  )
  const words = wordsOf(program).map(
    ([name, next]) =>
      `    ${name}) COMPREPLY=($(compgen ${subcommandsOf(next) === '' ? '-f ' : ''}-W '${next.join(' ')}' -- "$word"));;`,
  )
  const paths = flags.filter((row) => row.path).map((row) => `--${row.flag}`)
  return `# bash completion of skep: source <(skep completion bash)
_skep() {
  local word="\${COMP_WORDS[COMP_CWORD]}" before="\${COMP_WORDS[COMP_CWORD-1]}"
  COMPREPLY=()
  if [ "$COMP_CWORD" -eq 1 ]; then
    COMPREPLY=($(compgen -W '${program.commands.map(([name]) => name).join(' ')} --help --version' -- "$word")); return
  fi
  case "$before" in
${cases.join('\n')}
    ${paths.join('|')}) COMPREPLY=($(compgen -f -- "$word")); return;;
  esac
  case "\${COMP_WORDS[1]}" in
${own.join('\n')}
    ${program.configured.join('|')}) COMPREPLY=($(compgen -W '${flags.map((row) => `--${row.flag}`).join(' ')}' -- "$word"));;
${words.join('\n')}
  esac
}
complete -F _skep skep
`
}

/** Escapes text for zsh's `[...]` inside single quotes. */
const zshText = (text: string): string => text.replaceAll("'", "'\\''").replaceAll(/[[\]:]/g, '\\$&')

function zsh<C>(program: Program<C>): string {
  const specs = rows(program).map((row) => {
    const value =
      row.choices.length > 0
        ? `:value:(${row.choices.join(' ')})`
        : row.path
          ? ':file:_files'
          : row.bare
            ? ''
            : ':value: '
    return `      '--${row.flag}[${zshText(row.note)}]${row.bare && value !== '' ? `:${value}` : value}'`
  })
  const own = ownOf(program).map(([name, more]) => {
    const specs = more.map(({ flag, note }) => `'--${flag}[${zshText(note)}]:value: '`)
    return `  [[ $words[2] == ${name} ]] && own=(${specs.join(' ')})`
  })
  const words = wordsOf(program).map(
    ([name, next]) =>
      `    ${name}) ${subcommandsOf(next) === '' ? '_files' : `_values word ${subcommandsOf(next)}`} ;;`,
  )
  return `#compdef skep
# zsh completion of skep: source <(skep completion zsh)
_skep() {
  if (( CURRENT == 2 )); then
    local -a commands=(${program.commands.map(([name, note]) => `'${name}:${zshText(note)}'`).join(' ')})
    _describe command commands
    return
  fi
  local -a own=()
${own.join('\n')}
  case $words[2] in
    ${program.configured.join('|')})
      _arguments '*::arg:->args' $own \\
${specs.join(' \\\n')}
      ;;
${words.join('\n')}
  esac
}
compdef _skep skep
`
}

const fishText = (text: string): string => `'${text.replaceAll('\\', '\\\\').replaceAll("'", "\\'")}'`

function fish<C>(program: Program<C>): string {
  const lines = ['# fish completion of skep: skep completion fish | source', 'complete -c skep -f']
  for (const [name, note] of program.commands)
    lines.push(`complete -c skep -n __fish_use_subcommand -a ${name} -d ${fishText(note)}`)
  for (const row of rows(program)) {
    const value =
      row.choices.length > 0
        ? `-x -a ${fishText(row.choices.join(' '))} `
        : row.path
          ? '-r -F '
          : row.bare
            ? ''
            : '-x '
    lines.push(
      `complete -c skep -n '__fish_seen_subcommand_from ${program.configured.join(' ')}' -l ${row.flag} ${value}-d ${fishText(row.note)}`,
    )
  }
  for (const [name, more] of ownOf(program))
    for (const { flag, note } of more)
      lines.push(
        `complete -c skep -n '__fish_seen_subcommand_from ${name}' -l ${flag} -x -d ${fishText(note)}`,
      )
  for (const [name, next] of wordsOf(program))
    lines.push(
      `complete -c skep -n '__fish_seen_subcommand_from ${name}' ${subcommandsOf(next) === '' ? '-F' : `-a ${fishText(subcommandsOf(next))}`}`,
    )
  return `${lines.join('\n')}\n`
}
