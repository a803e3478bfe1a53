// Formats the human-readable output of `kubectl skep`.

import { formatCount } from '@skep/wire/format.ts'
import { migrateOldStatusNames } from '../api/aliases.ts'
import type { KubeObject } from '../api/clients.ts'
import { withSpecDefaults } from '../api/defaults.ts'
import { COMPONENT_LABEL, POD_NAME_LABEL, REPLICA_ORDINAL_LABEL, URL_SCHEME_LABEL } from '../api/labels.ts'
import type { TrackerCluster } from '../api/types.ts'
import { configuredAnnounceUrls } from '../plan/announce-urls.ts'
import type { DoctorFinding } from './doctor.ts'

export type EventEntry = {
  /** Time of the event, in RFC 3339 format. */
  readonly at: string
  /** `Kind/name` of the object for a Kubernetes Event, or the member's name for a Raft event. */
  readonly source: string
  readonly reason: string
  readonly message: string
}

const DOCTOR_VERDICT_LABELS = { good: 'ok  ', fair: 'fair', bad: 'BAD ' } as const

export function formatClusterStatus(
  cluster: TrackerCluster,
  services: readonly KubeObject[],
  nowMs: number,
): string {
  const { metadata, spec, status } = cluster
  const lines = [
    `${metadata.namespace}/${metadata.name}${spec.paused ? ' (paused)' : ''}${spec.hibernated ? ' (hibernated)' : ''}`,
  ]
  if (status?.conditions === undefined) return `${lines[0]}\n  not reconciled by an operator yet\n`
  if (status.observedGeneration !== metadata.generation)
    lines.push('  no operator has reconciled the latest spec yet; see kubectl skep events')
  const facts = [
    `${status.readyReplicas ?? 0} of ${formatCount(migrateOldStatusNames(status).desiredReplicas ?? spec.replicas ?? 3, 'replica')} ready`,
    `${formatCount(status.voters ?? 0, 'voter')}`,
    status.leader === undefined ? 'no leader' : `leader ${status.leader} (term ${status.term ?? '?'})`,
    `${formatCount(Math.round(status.announcesPerSecond ?? 0), 'announce')} per second`,
    ...(status.peers === undefined
      ? []
      : [`${formatCount(status.peers, 'peer')} in ${formatCount(status.torrents ?? 0, 'torrent')}`]),
    ...(status.version === undefined ? [] : [`version ${status.version}`]),
  ]
  lines.push(`  ${facts.join(', ')}`, '')
  for (const { type, status: is, reason, message, lastTransitionTime } of status.conditions ?? [])
    lines.push(
      `  ${type.padEnd(18)}${is.padEnd(8)}${reason}: ${message} (${formatTimeAgo(lastTransitionTime, nowMs)})`,
    )
  const members = (status.members ?? []).map((m) => [
    // Show the pod's ordinal plus one as the ID. The operator does not set `skep tracker --id`, so a replica
    // derives its ID from its name.
    `ID ${Number(/\d+$/.exec(m.name)?.[0] ?? 0) + 1}`,
    m.name,
    m.role,
    m.ready ? 'ready' : '-',
    m.lag === undefined ? '' : `lag ${m.lag}`,
    m.node ?? '',
    m.detail ?? '',
  ])
  lines.push('', ...formatTable(members).map((l) => `  ${l}`), '')
  lines.push(...formatAnnounceUrls(cluster, services).map((l) => `  ${l}`))
  if (status.conditions?.some((c) => c.type === 'MulticastReady' && c.status === 'True'))
    lines.push(
      '',
      `  multicast on the nodes' local network: skep discover, or UDP to ${withSpecDefaults(spec, '').multicast.group}`,
    )
  if (status.lastStep !== undefined) {
    const { kind, message, at, count } = status.lastStep
    lines.push(
      '',
      `  last step: ${kind}, ${formatTimeAgo(at, nowMs)}${count > 1 ? `, ${count} times` : ''}: ${message}`,
    )
  }
  if (status.waiting !== undefined)
    lines.push(`  waiting: ${status.waiting.reason}, started ${formatTimeAgo(status.waiting.since, nowMs)}`)
  return `${lines.join('\n').replaceAll(/\n{3,}/g, '\n\n')}\n`
}

type ServicePorts = {
  readonly type?: string
  readonly ports?: readonly { port: number; nodePort?: number; protocol?: string }[]
}
type LoadBalancerStatus = {
  readonly loadBalancer?: { readonly ingress?: readonly { ip?: string; hostname?: string }[] }
}

/**
 * Lists the announce URLs to put in torrents or clients. They are shown as separate tiers because clients
 * keep the address they first resolved, and most UDP clients never try a host name's second address.
 */
function formatAnnounceUrls({ spec, status }: TrackerCluster, services: readonly KubeObject[]): string[] {
  const list = (urls: readonly string[]): string[] => [
    'public announce URLs (use one tier per URL)',
    ...urls.map((url) => `  ${url}`),
  ]
  const configured = configuredAnnounceUrls(withSpecDefaults(spec, ''))
  if (configured.length > 0) return list(configured)
  return [
    ...(status?.announceURLs === undefined ? [] : [...list(status.announceURLs), '']),
    ...formatServiceUrls(services),
  ]
}

/** Lists each Service's type and URL, including Services that have no external address. */
function formatServiceUrls(services: readonly KubeObject[]): string[] {
  const of = (...parts: string[]): string[][] =>
    parts.flatMap((part) =>
      services
        .filter((s) => s.metadata.labels?.[COMPONENT_LABEL] === part)
        .sort((a, b) => replicaOrdinalOfService(a) - replicaOrdinalOfService(b))
        .flatMap(announceUrlRowsOf),
    )
  const own = of('own-udp', 'own-http')
  const common = of('udp', 'http')
  if (own.length === 0)
    return [
      'announce URLs (use one tier per URL; for NODE, one tier per node that runs a replica)',
      ...formatTable(common),
    ]
  return [
    'per-replica announce URLs (use one tier per URL; each fails over to another replica)',
    ...formatTable(own),
    '',
    'shared announce URLs',
    ...formatTable(common),
  ]
}

const replicaOrdinalOfService = (service: KubeObject): number =>
  Number(service.metadata.labels?.[REPLICA_ORDINAL_LABEL] ?? 0)

function announceUrlRowsOf({ metadata, spec, status }: KubeObject): string[][] {
  const part = metadata.labels?.[COMPONENT_LABEL]?.replace('own-', '')
  if (part !== 'udp' && part !== 'http') return []
  const scheme = metadata.labels?.[URL_SCHEME_LABEL] ?? part
  const { type, ports } = (spec ?? {}) as ServicePorts
  const [port] = ports ?? []
  const at =
    ((status ?? {}) as LoadBalancerStatus).loadBalancer?.ingress?.map((i) => i.hostname ?? i.ip ?? '?') ?? []
  const where =
    type === 'LoadBalancer' && at.length > 0
      ? at.map((a) => `${scheme}://${a.includes(':') ? `[${a}]` : a}:${port?.port}/announce`)
      : type === 'ClusterIP'
        ? [`${scheme}://${metadata.name}.${metadata.namespace}:${port?.port}/announce`]
        : [`${scheme}://NODE:${port?.nodePort ?? '?'}/announce`]
  const target = (spec?.selector as Readonly<Record<string, string>> | undefined)?.[POD_NAME_LABEL]
  return where.map((url) => [
    type === 'LoadBalancer' && at.length === 0 ? 'LoadBalancer, pending' : (type ?? '?'),
    url,
    target === undefined ? '' : `served by ${target}`,
  ])
}

export const formatEvents = (entries: readonly EventEntry[]): string =>
  entries.length === 0
    ? 'no events\n'
    : `${formatTable(entries.map(({ at, source, reason, message }) => [at.slice(0, 19), source, reason, message])).join('\n')}\n`

export function formatFindings(findings: readonly DoctorFinding[]): string {
  const lines = findings.flatMap(({ pod, verdict, message, fix }) => [
    `${DOCTOR_VERDICT_LABELS[verdict]}  ${pod === undefined ? '' : `${pod}: `}${message}`,
    ...(fix === '' ? [] : [`      -> ${fix}`]),
  ])
  const count = (verdict: DoctorFinding['verdict']): number =>
    findings.filter((f) => f.verdict === verdict).length
  return `${lines.join('\n')}\n\n${count('good')} ok, ${count('fair')} fair, ${count('bad')} bad\n`
}

/** Aligns rows in columns separated by two spaces. */
function formatTable(rows: readonly (readonly string[])[]): string[] {
  const widths = (rows[0] ?? []).map((_, i) => Math.max(...rows.map((r) => r[i]!.length)))
  return rows.map((row) =>
    row
      .map((cell, i) => cell.padEnd(widths[i]!))
      .join('  ')
      .trimEnd(),
  )
}

function formatTimeAgo(time: string, nowMs: number): string {
  const seconds = Math.max(0, Math.round((nowMs - Date.parse(time)) / 1000))
  if (!Number.isFinite(seconds)) return time
  if (seconds < 120) return `${seconds} s ago`
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min ago`
  return seconds < 172_800
    ? `${Math.floor(seconds / 3600)} h ago`
    : `${formatCount(Math.floor(seconds / 86_400), 'day')} ago`
}
