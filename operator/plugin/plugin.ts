#!/usr/bin/env node
// The `kubectl skep` plugin, which shows a cluster's status, members, events and problems. It works through
// kubectl and through `skep ctl` in the pods, so it uses the caller's context and permissions and needs no
// keys of its own. Leadership transfer is its only write operation.

import '@skep/cli/process-setup.ts'
import { execFile } from 'node:child_process'
import { parseArgs } from 'node:util'
import { formatUsageError, printErrorLines } from '@skep/cli/errors.ts'
import { FAILURE, OK, USAGE } from '@skep/cli/exit-codes.ts'
import type { KubeObject } from '../api/clients.ts'
import { selectorLabels, shardNumberOf } from '../api/labels.ts'
import type { TrackerCluster } from '../api/types.ts'
import { DATA_MOUNT_PATH, NETWORK_KEY_MOUNT_PATH } from '../resources/config.ts'
import { SKEP_COMMAND } from '../resources/pod.ts'
import { type ClusterObjects, type DoctorFinding, diagnoseCluster } from './doctor.ts'
import { type EventEntry, formatClusterStatus, formatEvents, formatFindings } from './format.ts'

/** Timeout for one kubectl call. */
const KUBECTL_TIMEOUT_MS = 30_000
const MAX_KUBECTL_OUTPUT_BYTES = 1 << 26

const HELP_TEXT = `Usage: kubectl skep <command> [CLUSTER] [options]

  status   [CLUSTER]          Show conditions, members, announce URLs and the last operator step
  members  [CLUSTER]          List the Raft members with their roles and replication lag
  events   [CLUSTER]          Show Kubernetes events and tracker events
  transfer CLUSTER [POD]      Transfer leadership to POD, or to the best candidate
  doctor   [CLUSTER]          Check the pods and related objects for common problems

CLUSTER is optional if the namespace has only one TrackerCluster.

Options:
  -n, --namespace NAME        Namespace of the cluster
      --context NAME          Kubeconfig context to use
      --kubeconfig FILE       Path to the kubeconfig file
      --json                  Print JSON, if the command supports it
  -h, --help                  Show this help

Exit codes: 0 success; 1 a problem was found or kubectl failed; 64 usage error
`

/** The plugin's I/O dependencies. Tests replace them. */
export type PluginDependencies = {
  /** Runs kubectl and returns its standard output. Rejects with its error message. */
  readonly runKubectl: (args: readonly string[]) => Promise<string>
  readonly writeStdout: (text: string) => void
  readonly writeStderr: (text: string) => void
  readonly nowMs: () => number
}

type CommandContext = PluginDependencies & { readonly json: boolean; readonly args: readonly string[] }

const SUBCOMMANDS_BY_NAME: Readonly<Record<string, (call: CommandContext) => Promise<number>>> = {
  status: statusCommand,
  members: membersCommand,
  events: eventsCommand,
  transfer: transferLeadershipCommand,
  doctor: doctorCommand,
}

export async function runKubectlPlugin(
  args: readonly string[],
  dependencies: PluginDependencies,
): Promise<number> {
  const { values, positionals } = parsePluginArgs(args)
  if (values === null) {
    return reportUsageError(dependencies, formatUsageError(new Error(positionals[0])))
  }
  const [name, ...operands] = positionals
  if (values.help === true || name === undefined) {
    dependencies.writeStdout(HELP_TEXT)
    return OK
  }
  const command = SUBCOMMANDS_BY_NAME[name]
  const maxArgs = name === 'transfer' ? 2 : 1
  if (command === undefined || operands.length > maxArgs) {
    const known = Object.keys(SUBCOMMANDS_BY_NAME).join(', ')
    return reportUsageError(
      dependencies,
      command === undefined ? `unknown command ${name} (available: ${known})` : 'too many arguments',
    )
  }
  const passed = (['namespace', 'context', 'kubeconfig'] as const).flatMap((key) =>
    values[key] === undefined ? [] : [`--${key}`, values[key]],
  )
  const runKubectl = (more: readonly string[]): Promise<string> =>
    dependencies.runKubectl([...passed, ...more])
  try {
    return await command({ ...dependencies, runKubectl, json: values.json === true, args: operands })
  } catch (error) {
    printErrorLines((error as Error).message.trim(), dependencies.writeStderr, PROGRAM_NAME)
    return FAILURE
  }
}

const PROGRAM_NAME = 'kubectl skep'

function reportUsageError({ writeStderr }: PluginDependencies, text: string): number {
  printErrorLines(`${text}; see ${PROGRAM_NAME} --help`, writeStderr, PROGRAM_NAME)
  return USAGE
}

const PARSE_ARGS_OPTIONS = {
  namespace: { type: 'string', short: 'n' },
  context: { type: 'string' },
  kubeconfig: { type: 'string' },
  json: { type: 'boolean' },
  help: { type: 'boolean', short: 'h' },
} as const

function parsePluginArgs(args: readonly string[]) {
  try {
    return parseArgs({ args: [...args], options: PARSE_ARGS_OPTIONS, allowPositionals: true })
  } catch (error) {
    return { values: null, positionals: [(error as Error).message] }
  }
}

async function statusCommand(call: CommandContext): Promise<number> {
  const cluster = await fetchNamedOrOnlyCluster(call)
  if (call.json) call.writeStdout(`${JSON.stringify(cluster, null, 2)}\n`)
  else
    call.writeStdout(formatClusterStatus(cluster, await listObjects(call, cluster, 'services'), call.nowMs()))
  const ready = cluster.status?.conditions?.find((c) => c.type === 'Ready')
  return ready?.status === 'True' ? OK : FAILURE
}

async function membersCommand(call: CommandContext): Promise<number> {
  const cluster = await fetchNamedOrOnlyCluster(call)
  call.writeStdout(
    await runSkepCtlInPod(call, podToExecIn(cluster), ['members', ...(call.json ? ['--json'] : [])]),
  )
  return OK
}

async function eventsCommand(call: CommandContext): Promise<number> {
  const cluster = await fetchNamedOrOnlyCluster(call)
  const entries: EventEntry[] = []
  const lists = await Promise.allSettled([fetchKubeEvents(call, cluster), fetchRaftEvents(call, cluster)])
  for (const list of lists)
    if (list.status === 'fulfilled') entries.push(...list.value)
    else printErrorLines((list.reason as Error).message.trim(), call.writeStderr, PROGRAM_NAME)
  entries.sort((a, b) => Date.parse(a.at) - Date.parse(b.at))
  if (call.json) call.writeStdout(entries.map((t) => `${JSON.stringify(t)}\n`).join(''))
  else call.writeStdout(formatEvents(entries))
  return lists.every((list) => list.status === 'fulfilled') ? OK : FAILURE
}

async function fetchKubeEvents(call: CommandContext, { metadata }: TrackerCluster): Promise<EventEntry[]> {
  const text = await call.runKubectl(['get', 'events.events.k8s.io', '-n', metadata.namespace, '-o', 'json'])
  type Event = {
    eventTime?: string
    deprecatedFirstTimestamp?: string
    deprecatedLastTimestamp?: string
    series?: { lastObservedTime: string; count: number }
    regarding?: { kind?: string; name?: string }
    reason: string
    note?: string
    metadata: { creationTimestamp: string }
  }
  const own = new RegExp(`^(data-)?${metadata.name}(-.*)?$`)
  return (JSON.parse(text) as { items: Event[] }).items
    .filter((e) => own.test(e.regarding?.name ?? ''))
    .map((e) => ({
      at:
        e.series?.lastObservedTime ??
        e.deprecatedLastTimestamp ??
        e.eventTime ??
        e.metadata.creationTimestamp,
      source: `${e.regarding?.kind ?? ''}/${e.regarding?.name ?? ''}`,
      reason: e.reason,
      message: `${e.note ?? ''}${e.series === undefined ? '' : ` (${e.series.count} times)`}`,
    }))
}

async function fetchRaftEvents(call: CommandContext, cluster: TrackerCluster): Promise<EventEntry[]> {
  const lines = (await runSkepCtlInPod(call, podToExecIn(cluster), ['events', '--json']))
    .split('\n')
    .filter((l) => l !== '')
  return lines.map((line) => {
    const { at, kind, memberName, detail } = JSON.parse(line) as Record<string, string>
    return { at: at ?? '', source: memberName ?? '', reason: kind ?? '', message: detail ?? '' }
  })
}

async function transferLeadershipCommand(call: CommandContext): Promise<number> {
  if (call.args.length === 0) return reportUsageError(call, 'transfer requires a cluster name')
  const cluster = await fetchNamedOrOnlyCluster(call)
  const to = call.args[1] === undefined ? [] : [call.args[1]]
  call.writeStdout(
    await runSkepCtlInPod(call, podToExecIn(cluster), ['transfer', ...to, ...(call.json ? ['--json'] : [])]),
  )
  return OK
}

/**
 * A finding from `skep ctl doctor --json`. Version 0.4.0 prints `what` and `mend` for `message` and `fix`.
 */
type ReplicaDoctorFinding = Pick<DoctorFinding, 'verdict'> &
  Partial<Record<'message' | 'fix' | 'what' | 'mend', string>>

async function doctorCommand(call: CommandContext): Promise<number> {
  const cluster = await fetchNamedOrOnlyCluster(call)
  const found = diagnoseCluster(await fetchClusterObjects(call, cluster), call.nowMs())
  const { namespace } = cluster.metadata
  const pods = (await listObjects(call, cluster, 'pods')).map((p) => p.metadata.name)
  const inside = await Promise.all(
    pods.map(async (pod): Promise<DoctorFinding[]> => {
      try {
        // Ignore the exit code of `skep ctl doctor`: it is 1 if a problem is found, and the output is needed.
        const text = await runSkepCtlInPod(call, { pod, namespace }, ['doctor', '--json'], true)
        return (JSON.parse(text) as ReplicaDoctorFinding[]).map((f) => ({
          pod,
          verdict: f.verdict,
          message: f.message ?? f.what ?? '',
          fix: f.fix ?? f.mend ?? '',
        }))
      } catch (error) {
        const reason = (error as Error).message.trim().split('\n').at(-1)
        return [
          {
            pod,
            verdict: 'bad',
            message: `failed to run skep ctl doctor: ${reason}`,
            fix: `kubectl logs ${pod}`,
          },
        ]
      }
    }),
  )
  const all = [...found, ...inside.flat()]
  call.writeStdout(call.json ? `${JSON.stringify(all, null, 2)}\n` : formatFindings(all))
  return all.some((f) => f.verdict === 'bad') ? FAILURE : OK
}

async function fetchClusterObjects(call: CommandContext, cluster: TrackerCluster): Promise<ClusterObjects> {
  const kinds = [
    'services',
    'endpointslices',
    'pods',
    'persistentvolumeclaims',
    'poddisruptionbudgets',
  ] as const
  const [services, slices, pods, claims, budgets] = await Promise.all(
    kinds.map((kind) =>
      // If one kind of object cannot be listed, use null for it, so that doctor still checks the other kinds.
      kind === 'endpointslices'
        ? listObjects(call, cluster, kind, 'skep.dev/cluster').catch(() => null)
        : listObjects(call, cluster, kind).catch(() => null),
    ),
  )
  return {
    cluster,
    services: services ?? null,
    slices: slices ?? null,
    pods: pods ?? null,
    claims: claims ?? null,
    budgets: budgets ?? null,
  }
}

/** Returns the named cluster, or the only one in the namespace. */
async function fetchNamedOrOnlyCluster({ runKubectl, args }: CommandContext): Promise<TrackerCluster> {
  const name = args[0]
  if (name !== undefined)
    return JSON.parse(
      await runKubectl(['get', 'trackerclusters.skep.dev', name, '-o', 'json']),
    ) as TrackerCluster
  const all = JSON.parse(await runKubectl(['get', 'trackerclusters.skep.dev', '-o', 'json'])) as {
    items: TrackerCluster[]
  }
  const own = all.items.filter((cluster) => shardNumberOf(cluster) === 0)
  if (own.length === 1) return own[0]!
  throw new Error(
    all.items.length === 0
      ? 'no TrackerCluster found in this namespace; select another with -n'
      : `several TrackerClusters found, specify one: ${all.items.map((c) => c.metadata.name).join(', ')}`,
  )
}

async function listObjects(
  { runKubectl }: CommandContext,
  { metadata }: TrackerCluster,
  kind: string,
  label?: string,
): Promise<KubeObject[]> {
  const replicas = selectorLabels(metadata.name, 'replica')
  const cluster = `skep.dev/cluster=${metadata.name}`
  const selector =
    kind === 'pods' && label === undefined
      ? Object.entries(replicas)
          .map(([k, v]) => `${k}=${v}`)
          .join(',')
      : cluster
  const text = await runKubectl(['get', kind, '-n', metadata.namespace, '-l', selector, '-o', 'json'])
  return (JSON.parse(text) as { items: KubeObject[] }).items
}

/** Returns the pod to run `skep ctl` in: the leader, else a ready member, else pod 0. */
function podToExecIn({ metadata, status }: TrackerCluster): { pod: string; namespace: string } {
  const other = status?.members?.find((m) => m.ready)?.name
  return { pod: status?.leader ?? other ?? `${metadata.name}-0`, namespace: metadata.namespace }
}

const runSkepCtlInPod = async (
  { runKubectl }: CommandContext,
  { pod, namespace }: { pod: string; namespace: string },
  args: readonly string[],
  ignoreExitCode = false,
): Promise<string> => {
  const own = ['--data-dir', DATA_MOUNT_PATH, '--network-key-file', `${NETWORK_KEY_MOUNT_PATH}/network.key`]
  const exec = ['exec', '-n', namespace, pod, '-c', 'tracker', '--', ...SKEP_COMMAND, 'ctl', ...args, ...own]
  try {
    return await runKubectl(exec)
  } catch (error) {
    const { stdout } = error as { stdout?: string }
    if (ignoreExitCode && stdout?.startsWith('[')) return stdout
    throw error
  }
}

const runKubectl = (args: readonly string[]): Promise<string> =>
  new Promise((resolve, reject) => {
    const program = process.env.KUBECTL ?? 'kubectl'
    const options = { timeout: KUBECTL_TIMEOUT_MS, maxBuffer: MAX_KUBECTL_OUTPUT_BYTES }
    execFile(program, [...args], options, (error, stdout, stderr) => {
      if (error === null) resolve(stdout)
      else if (error.code === 'ENOENT')
        reject(new Error(`${program} not found: install it, or set KUBECTL to its path`))
      else reject(Object.assign(new Error(stderr === '' ? error.message : stderr), { stdout }))
    })
  })

if (import.meta.main)
  process.exitCode = await runKubectlPlugin(process.argv.slice(2), {
    runKubectl,
    writeStdout: (text) => void process.stdout.write(text),
    writeStderr: (text) => void process.stderr.write(text),
    nowMs: () => Date.now(),
  })
