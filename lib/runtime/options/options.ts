// Types for a program's option table, from which its flags, environment variables, file keys, help, manual
// and completions are generated.

import type { OptionType } from './values.ts'

export type Option<T> = {
  /**
   * The flag name without leading dashes, such as `udp-port`. It is also the file key and determines the
   * variable (`SKEP_UDP_PORT`).
   */
  readonly flag: string
  /** The heading in the help and the manual. */
  readonly group: string
  readonly type: OptionType<T>
  readonly default: T
  /** Describes the default if it depends on the machine. */
  readonly defaultText?: string
  /** The description for help and the manual: what the option does and when to change it. */
  readonly description: string
}

/** Options by name, as they are written. `OptionTable` checks each default against its type. */
type Options = Record<string, Record<'type' | 'default', unknown> & Partial<Omit<Option<unknown>, 'type'>>>

/** The configuration that a set of options describes: the value of each option, by name. */
export type ConfigOf<O extends Options> = {
  readonly [K in keyof O]: O[K]['type'] extends OptionType<infer T> ? T : never
}

export type Key<C> = keyof C & string

export type OptionTable<C> = {
  readonly options: { readonly [K in keyof C]: Option<C[K]> }
  /** Prefix of the environment variables, such as `SKEP`. */
  readonly prefix: string
  /** Variables with the same prefix that are not options. */
  readonly otherVariables: readonly string[]
  /** The top-level key for these options in a file that several programs share. */
  readonly section?: string
  /**
   * Sections of other programs in the same file. Their variables, such as `SKEP_AGENT_*`, are ignored too.
   */
  readonly otherSections?: readonly string[]
  /** The programs that accept these options, such as `skep tracker and skep start`. */
  readonly programs: string
  /** The options that `--help` shows; `--help-all` shows the rest. If absent, `--help` shows every option. */
  readonly common?: readonly Key<C>[]
  /** Fills in unset values that depend on other options. */
  readonly derive?: (config: C, isDefault: (key: Key<C>) => boolean) => C
  /** Returns an error message for the first conflict between options, or null if there is none. */
  readonly validate: (config: C) => string | null
}

/** Returns the options under one heading. Unless an option names its flag, `udpPort` has `--udp-port`. */
export function optionGroup<const O extends Options>(group: string, options: O) {
  const entries = Object.entries(options).map(([key, option]) => [
    key,
    { flag: flagOf(key), ...option, group },
  ])
  return Object.fromEntries(entries) as { [K in keyof O]: O[K] & Record<'flag' | 'group', string> }
}

export function flagOf(key: string): string {
  return key.replaceAll(/[A-Z]/g, '-$&').toLowerCase()
}

/** Returns the keys by their heading. */
export function keysByGroup<C>(table: OptionTable<C>, keys = optionKeys(table)) {
  return Map.groupBy(keys, (key) => table.options[key].group)
}

export function optionKeys<C>(table: OptionTable<C>): readonly Key<C>[] {
  return Object.keys(table.options) as Key<C>[]
}

export function optionOf<C>(table: OptionTable<C>, key: Key<C>): Option<unknown> {
  return table.options[key] as Option<unknown>
}

/** Returns a flag's environment variable: `udp-port` becomes `SKEP_UDP_PORT`. */
export function environmentVariableName(table: { readonly prefix: string }, flag: string): string {
  return `${table.prefix}_${flag.toUpperCase().replaceAll('-', '_')}`
}
