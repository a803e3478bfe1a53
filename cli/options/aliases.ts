// Deprecated names of commands, options and option values. Each keeps working for one release and causes a
// warning. To end a deprecation period, delete its entry from `ALIASES`.

import type { EventEmitter } from 'node:events'
import type { Command } from '../command.ts'

/** Maps each deprecated name to its current name. */
type Renames = Readonly<Record<string, string>>

export type Aliases = {
  readonly commands?: Renames
  /**
   * Renamed flags, without the leading `--`. If the program also reads the option from an environment
   * variable or a configuration file, the old name works there too.
   */
  readonly options?: Renames
  /**
   * Renamed values, by the current name of their option. Applies only to programs that declare their options
   * in a table (options.ts).
   */
  readonly values?: Readonly<Record<string, Renames>>
  /** Removed options that took a value, each with a short explanation. They are accepted and ignored. */
  readonly removed?: Readonly<Record<string, string>>
}

/** The deprecated names of each program. */
export const ALIASES = {
  tracker: {
    options: {
      'allow-private': 'allow-private-ips',
      'id-grace': 'connection-id-grace',
      load: 'restore-from',
      'park-for': 'request-timeout',
      'raise-level-after': 'raise-cluster-version-after',
      'save-drop-after': 'backup-max-age',
      'save-every': 'backup-interval',
      'save-keep': 'backup-keep',
      'save-to': 'backup-dir',
      'target-answers': 'target-response-rate',
      tickets: 'passkeys',
      'udp-answer-bytes': 'udp-max-response-size',
      'udp-gather': 'udp-batch-delay',
    },
    values: { 'relay-agents': { ticket: 'passkey' } },
    removed: {
      'log-store': 'the log is always stored in LevelDB',
      'push-contact': 'only agents send Web Push notifications',
      'push-services': 'only agents send Web Push notifications',
    },
  },
  ctl: { commands: { tickets: 'passkeys' }, options: { stay: 'standby' } },
  announce: { options: { patience: 'timeout' } },
  bridge: { options: { 'rate-most': 'max-rate' } },
  publish: { options: { ticket: 'passkey' } },
  agent: { options: { 'with-tickets': 'with-passkeys' } },
} as const satisfies Record<string, Aliases>

/** Returns the warning for one use of a deprecated name. */
export const deprecationWarning = (old: string, current: string): string =>
  `${old} is deprecated and will be removed in the next release; use ${current}`

/** Returns the warning for one use of a removed option. */
export const removalWarning = (name: string, explanation: string): string =>
  `${name} is deprecated, has no effect and will be rejected in the next release; ${explanation}`

/** Returns the current name for a deprecated one. Returns any other name unchanged. */
export const currentName = (renames: Renames | undefined, name: string): string =>
  renames !== undefined && Object.hasOwn(renames, name) ? renames[name]! : name

/** Returns the deprecated name for a current one, for programs of an older release. */
export const deprecatedName = (renames: Renames | undefined, name: string): string =>
  Object.entries(renames ?? {}).find(([, current]) => current === name)?.[0] ?? name

/** Replaces a deprecated subcommand at the start of `args`, and reports it through `warn`. */
export function replaceDeprecatedCommand(
  args: readonly string[],
  { commands }: Aliases,
  warn: (message: string) => void,
): string[] {
  const [first = '', ...rest] = args
  const current = currentName(commands, first)
  if (current === first) return [...args]
  warn(deprecationWarning(`the command ${first}`, current))
  return [current, ...rest]
}

/** Lists the deprecated and current spelling of each renamed flag, including the `--no-` forms. */
const flagAliasPairs = ({ options = {} }: Aliases): [string, string][] =>
  Object.entries(options).flatMap(([old, current]): [string, string][] => [
    [`--${old}`, `--${current}`],
    [`--no-${old}`, `--no-${current}`],
  ])

const warningsByCommand = new WeakMap<Command, Set<string>>()

/**
 * Adds a hidden, deprecated flag for each removed flag, and for each renamed flag that `command` already has.
 * After parsing, a value is under its current name, and `flagWarnings` lists the deprecated flags in use.
 */
export function addFlagAliases(command: Command, aliases: Aliases): Command {
  const warnings = warningsByCommand.get(command) ?? new Set()
  warningsByCommand.set(command, warnings)
  for (const [old, current] of flagAliasPairs(aliases)) {
    const target = command.options.find(({ long }) => long === current)
    if (target === undefined) continue
    const alias = command.createOption(
      old + target.flags.slice(target.flags.indexOf(current) + current.length),
    )
    command.addOption(alias.hideHelp()).on(`option:${alias.name()}`, (value: unknown) => {
      warnings.add(deprecationWarning(old, current))
      ;(command as unknown as EventEmitter).emit(`option:${target.name()}`, value)
    })
  }
  for (const [flag, explanation] of Object.entries(aliases.removed ?? {}))
    command
      .addOption(command.createOption(`--${flag} <value>`).hideHelp())
      .on(`option:${flag}`, () => warnings.add(removalWarning(`--${flag}`, explanation)))
  return command
}

/** Returns a warning for each deprecated flag that a parsed command was given. */
export const flagWarnings = (command: Command): string[] => [...(warningsByCommand.get(command) ?? [])]
