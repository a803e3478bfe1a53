// Parses the options of `skep operator` from flags, SKEP_OPERATOR_* environment variables and defaults, in
// that order of precedence. Per-cluster settings are fields of the custom resources instead.

import { Flag, newCommand, UsageError } from '@skep/cli/command.ts'
import { LEVELS, type Level } from './log.ts'

export type OperatorConfig = {
  /** Namespaces to watch. Empty means all namespaces. */
  readonly namespaces: readonly string[]
  readonly leaderElect: boolean
  readonly lease: string
  /** Namespace of the Lease. Empty means the service account's namespace. */
  readonly leaseNamespace: string
  /** Port for /metrics, /livez and /readyz. 0 disables the server. */
  readonly metricsPort: number
  readonly metricsHost: string
  /** Maximum number of concurrent reconciles. */
  readonly workers: number
  /** Interval at which every resource is reconciled even if nothing changed. */
  readonly resyncSeconds: number
  /** Default image repository for TrackerClusters that specify none. Empty means no default. */
  readonly imageRepository: string
  readonly logLevel: Level
}

type Field = {
  readonly key: keyof OperatorConfig
  readonly flag: string
  readonly value: string
  /** Value used when the flag is given without an argument. If unset, the flag requires one. */
  readonly bare?: string
  readonly help: string
  readonly fallback: string
  readonly read: (text: string) => unknown
}

const integerInRange =
  (min: number, max: number) =>
  (text: string): number => {
    const n = Number(text)
    if (!/^\d+$/.test(text) || n < min || n > max)
      throw new UsageError(`must be an integer from ${min} to ${max}, not "${text}"`)
    return n
  }
const NAME = /^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$/
const name = (text: string): string => {
  if (text !== '' && !NAME.test(text)) throw new UsageError(`"${text}" is not a valid Kubernetes name`)
  return text
}
const onOff = (text: string): boolean => {
  if (text !== 'on' && text !== 'off') throw new UsageError(`must be on or off, not "${text}"`)
  return text === 'on'
}

export const FIELDS: readonly Field[] = [
  {
    key: 'namespaces',
    flag: 'namespaces',
    value: 'names',
    help: 'Comma-separated namespaces to watch. If empty, all namespaces are watched.',
    fallback: '',
    read: (text) =>
      text
        .split(',')
        .map((part) => part.trim())
        .filter((part) => part !== '')
        .map(name),
  },
  {
    key: 'leaderElect',
    flag: 'leader-elect',
    value: 'on|off',
    bare: 'on',
    help: 'Use leader election, so that only one of several operator pods is active.',
    fallback: 'on',
    read: onOff,
  },
  {
    key: 'lease',
    flag: 'lease',
    value: 'name',
    help: 'Name of the leader election Lease.',
    fallback: 'skep-operator',
    read: name,
  },
  {
    key: 'leaseNamespace',
    flag: 'lease-namespace',
    value: 'name',
    help: "Namespace of the Lease. If empty, the service account's namespace is used.",
    fallback: '',
    read: name,
  },
  {
    key: 'metricsPort',
    flag: 'metrics-port',
    value: 'port',
    help: 'TCP port for /metrics, /livez and /readyz. 0 disables them.',
    fallback: '8080',
    read: integerInRange(0, 65535),
  },
  {
    key: 'metricsHost',
    flag: 'metrics-host',
    value: 'address',
    help: 'Address on which the metrics port listens.',
    fallback: '0.0.0.0',
    read: (text) => text,
  },
  {
    key: 'workers',
    flag: 'workers',
    value: 'number',
    help: 'Maximum number of concurrent reconciles, from 1 to 64. A cluster is never reconciled concurrently.',
    fallback: '4',
    read: integerInRange(1, 64),
  },
  {
    key: 'resyncSeconds',
    flag: 'resync-seconds',
    value: 'seconds',
    help: 'Maximum interval between reconciles of a resource, from 10 to 86400 seconds.',
    fallback: '300',
    read: integerInRange(10, 86_400),
  },
  {
    key: 'imageRepository',
    flag: 'image-repository',
    value: 'name',
    help: "Image repository for TrackerClusters that do not set one. Usually the operator's own.",
    fallback: '',
    read: (text) => text,
  },
  {
    key: 'logLevel',
    flag: 'log-level',
    value: 'level',
    help: `Minimum log level: ${LEVELS.join(', ')}.`,
    fallback: 'info',
    read: (text) => {
      if (!LEVELS.includes(text as Level)) throw new UsageError(`must be one of ${LEVELS.join(', ')}`)
      return text
    },
  },
]

export const variableOf = (flag: string): string => `SKEP_OPERATOR_${flag.toUpperCase().replaceAll('-', '_')}`

export type Parsed = { readonly config: OperatorConfig; readonly print: string | null }

/**
 * Parses the options. Throws `UsageError` for invalid values, and a commander error for unknown flags or
 * `--help`.
 */
export const readConfig = (args: readonly string[], environment: NodeJS.ProcessEnv): Parsed => {
  const command = newCommand(
    'skep operator',
    'Runs the Kubernetes operator, which reconciles TrackerCluster, TorrentPolicy and TrackerBackup resources.',
  )
  for (const { flag, value, bare, help, fallback } of FIELDS)
    command.addOption(
      new Flag(
        bare === undefined ? `--${flag} <${value}>` : `--${flag} [${value}]`,
        `${help} Default: ${fallback === '' ? 'none' : fallback}. [${variableOf(flag)}]`,
      ),
    )
  command.option('--print-config', 'Print every option with its value and source, then exit.')
  command.parse([...args], { from: 'user' })
  const given = command.opts<Record<string, string | true>>()
  const lines: string[] = []
  const values = FIELDS.map(({ key, flag, bare, fallback, read }): [string, unknown] => {
    const variable = environment[variableOf(flag)]
    const [text, source] =
      given[key] !== undefined
        ? [String(given[key] === true ? bare : given[key]), 'flag']
        : variable !== undefined
          ? [variable, 'variable']
          : [fallback, 'default']
    lines.push(`${flag}: ${text === '' ? '""' : text}  # ${source}`)
    try {
      return [key, read(text)]
    } catch (cause) {
      throw new UsageError(`--${flag}: ${(cause as Error).message}`, { cause })
    }
  })
  return {
    config: Object.fromEntries(values) as OperatorConfig,
    print: given.printConfig === undefined ? null : `${lines.join('\n')}\n`,
  }
}
