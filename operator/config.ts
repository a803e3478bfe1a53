// Command-line options of `skep operator`. Per-cluster settings are fields of the custom resources instead.

import { newCommand } from '@skep/runtime/command.ts'
import { addFlags, type ResolvedConfig, resolveConfig } from '@skep/runtime/options/flags.ts'
import type { OptionTable } from '@skep/runtime/options/options.ts'
import {
  choiceOption,
  countOption,
  HOST,
  listOption,
  type OptionType,
  PORT,
  SWITCH,
} from '@skep/runtime/options/values.ts'
import * as v from 'valibot'

export type OperatorConfig = {
  readonly namespaces: readonly string[]
  readonly agentsNamespace: string
  readonly imageRepository: string
  readonly workers: number
  readonly resyncSeconds: number
  readonly leaderElect: boolean
  readonly lease: string
  readonly leaseNamespace: string
  readonly metricsPort: number
  readonly metricsHost: string
  readonly logLevel: 'debug' | 'info' | 'warn' | 'error'
}

const DNS_LABEL_PATTERN = /^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$/

function nameOptionType(limits: string, isValid: (text: string) => boolean): OptionType<string> {
  return {
    placeholder: 'name',
    limits,
    schema: v.pipe(v.string(), v.check(isValid)),
    format: (value) => value,
  }
}

const OBJECT_NAME_OPTION_TYPE = nameOptionType(
  'a valid Kubernetes name',
  (text) => text === '' || DNS_LABEL_PATTERN.test(text),
)

const OPTION_TABLE: OptionTable<OperatorConfig> = {
  prefix: 'SKEP_OPERATOR',
  programs: 'skep operator',
  otherVariables: ['SKEP_OPERATOR_CONFIG'],
  groups: { reconcile: 'Reconciliation', election: 'Leader election', health: 'Probes, metrics and logging' },
  options: {
    namespaces: {
      flag: 'namespaces',
      group: 'reconcile',
      type: listOption('name,...', 'namespace names', 0, (text) => DNS_LABEL_PATTERN.test(text), 1000),
      default: [],
      defaultText: 'all namespaces',
      description: 'Namespaces to watch.',
    },
    agentsNamespace: {
      flag: 'agents-namespace',
      group: 'reconcile',
      type: OBJECT_NAME_OPTION_TYPE,
      default: '',
      defaultText: "the service account's namespace",
      description:
        'Namespace whose agents distribute the Torrents of namespaces without agents of their own.',
    },
    imageRepository: {
      flag: 'image-repository',
      group: 'reconcile',
      type: nameOptionType('a repository such as registry.example/skep', (text) => !/\s/.test(text)),
      default: '',
      defaultText: 'none',
      description: "Image repository for TrackerClusters that do not set one. Usually the operator's own.",
    },
    workers: {
      flag: 'workers',
      group: 'reconcile',
      type: countOption('number', 1, 64),
      default: 4,
      description: 'Maximum number of concurrent reconciles. A cluster is never reconciled concurrently.',
    },
    resyncSeconds: {
      flag: 'resync-seconds',
      group: 'reconcile',
      type: countOption('seconds', 10, 86_400),
      default: 300,
      description: 'Interval at which every resource is reconciled even if nothing changed.',
    },
    leaderElect: {
      flag: 'leader-elect',
      group: 'election',
      type: SWITCH,
      default: true,
      description: 'Use leader election, so that only one of several operator pods is active.',
    },
    lease: {
      flag: 'lease',
      group: 'election',
      type: OBJECT_NAME_OPTION_TYPE,
      default: 'skep-operator',
      description: 'Name of the leader election Lease.',
    },
    leaseNamespace: {
      flag: 'lease-namespace',
      group: 'election',
      type: OBJECT_NAME_OPTION_TYPE,
      default: '',
      defaultText: "the service account's namespace",
      description: 'Namespace of the Lease.',
    },
    metricsPort: {
      flag: 'metrics-port',
      group: 'health',
      type: PORT,
      default: 8080,
      description: 'TCP port for /metrics, /livez and /readyz. 0 disables them.',
    },
    metricsHost: {
      flag: 'metrics-host',
      group: 'health',
      type: HOST,
      default: '0.0.0.0',
      description: 'Address on which the metrics port listens.',
    },
    logLevel: {
      flag: 'log-level',
      group: 'health',
      type: choiceOption('debug', 'info', 'warn', 'error'),
      default: 'info',
      description: 'Minimum log level.',
    },
  },
  derive: (config) => config,
  validate: () => null,
}

/** Parses the options. Throws `UsageError` for invalid values, and a commander error for unknown flags. */
export function parseOperatorOptions(
  args: readonly string[],
  environment: NodeJS.ProcessEnv,
): ResolvedConfig<OperatorConfig> {
  const command = newCommand(
    'skep operator',
    'Runs the Kubernetes operator, which reconciles TrackerCluster, Torrent, TorrentPolicy and TrackerBackup resources.',
  )
  return resolveConfig(
    addFlags(command, OPTION_TABLE).parse([...args], { from: 'user' }),
    OPTION_TABLE,
    environment,
  )
}
