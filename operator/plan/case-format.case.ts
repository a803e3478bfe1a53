// Text format for planner test cases. Parses a compact description into the observed state, and formats a
// plan as text. Unknown keywords are rejected so that a typo cannot weaken a case.
//
//   spec     replicas=3 storage.retention=Delete       spec fields
//   meta     deleting finalizer recover=(...)          metadata and annotations
//   pods     0:ready 1:lost(12m) 2:ready,old           flags for each pod
//   raft     0:voter,leader 1:voter 2:learner,lag=900  the leader's member list; omit for no leader
//   reports  1:joining 2:removed 0:cluster=other       overrides for the replicas' reports
//   claims   0 1:unowned 2:deleting                    default: one per pod, owned as the spec requires
//            3:pending,neverbound(STORAGE),error(why)  made by Skep, for the spec's storage by default
//   sts      replicas=3 size=3 revision=new            default: one replica per pod; none: no StatefulSet
//   status   clusterID=none voters=5 new               default: formed cluster c1, voters as in raft
//   config   join | create | none
//   drift    StatefulSet/t ConfigMap/t-config:absent
//   jobs     recover:2=failed(no space)
//   key      names=(a b) phase=Adding rotation=v
//   load     0:5000 1:5000                             announces per second
//   private  0.9 0.8 0                                 fractions of announces: private, shared, of load tests
//   services udp=Cluster http=Local,pending            traffic policy; pending: no load balancer address
//   endpoints 0                                        default: one per ready pod
//   multicast nodes=2 conflict=n/other 0=ok 1=(no eth1)  environment, and each sidecar's error
//   certificates tls=(does not exist) expires=480h error=()   Secret problems, replicas' reports
//   targets  0:0 1:2 2:-                               per-replica Service targets; - for a foreign one
//   failure  disk full                                 error of the last step
//   rejected exceeded quota                            why a pod cannot be created
//   version  1.2.0                                     of all replicas, or 0:1.1.0 1:1.2.0

import { withSpecDefaults } from '../api/defaults.ts'
import { CLUSTER_FINALIZER } from '../api/labels.ts'
import { perReplicaServiceName, replicaClaimName, replicaPodName } from '../api/names.ts'
import type {
  ObservedCluster,
  ObservedJob,
  ObservedPerReplicaService,
  ObservedPod,
  ObservedReplicaStatus,
  ObservedVolumeClaim,
  RaftMember,
  ReplicaStatusReport,
} from '../api/observed.ts'
import type { OwnedObjectDecisions, ReconcilePlan, ReconcileStep } from '../api/steps.ts'
import type { MemberStatusEntry, TlsMode, TrackerClusterSpec, TrackerClusterStatus } from '../api/types.ts'
import { formatRfc3339, parseDurationToMs } from '../api/units.ts'
import { requiredCertificate } from '../resources/certificates.ts'
import { describeStorage } from '../resources/statefulset.ts'

const TEST_CLUSTER_NAME = 't'
const TEST_NAMESPACE = 'n'
/** Simulated time at which every planner test case starts, in milliseconds since the epoch. */
export const CASE_START_EPOCH_MS = Date.parse('2026-01-03T12:00:00Z')

type KeyValueToken = { readonly key: string; readonly value: string }

/** Parses tokens such as `a`, `a=b`, `a(b)` and `a=(b c)` into keys and values. */
function parseTokens(line: string): KeyValueToken[] {
  return (line.match(/[^\s(]*\([^)]*\)|\S+/g) ?? []).map((text) => {
    const m = /^([^=(]+)(?:=?\((.*)\)|=(.*))?$/.exec(text)
    if (m === null) throw new Error(`invalid token "${text}"`)
    return { key: m[1]!, value: m[2] ?? m[3] ?? '' }
  })
}

/** Parses a line such as `0:ready,old 1:lost(12m)` into tokens by ordinal. */
function parseTokensByPodOrdinal(line: string): Map<number, KeyValueToken[]> {
  return new Map(
    (line.match(/\d+(?::(?:[^\s(]|\([^)]*\))+)?/g) ?? []).map((text) => {
      const [, ordinal, rest] = /^(\d+):?(.*)$/.exec(text)!
      return [Number(ordinal), parseTokens((rest ?? '').replace(/,(?![^(]*\))/g, ' '))]
    }),
  )
}

function parseDurationMs(text: string): number {
  const n = parseDurationToMs(text)
  if (n === null) throw new Error(`invalid duration "${text}"`)
  return n
}

function parseNumberBooleanOrString(text: string): unknown {
  if (/^-?\d+(\.\d+)?$/.test(text)) return Number(text)
  return text === 'true' ? true : text === 'false' ? false : text
}

export type CaseLinesByKeyword = ReadonlyMap<string, string>

export function parseCaseLinesByKeyword(input: string): Map<string, string> {
  const known =
    /^(spec|meta|pods|raft|reports|claims|sts|status|config|drift|jobs|key|load|private|services|endpoints|multicast|certificates|targets|version|stale|table|failure|rejected)$/
  return new Map(
    input.split('\n').map((line) => {
      const [, head, rest] = /^(\S+)\s*(.*)$/.exec(line)!
      if (!known.test(head!)) throw new Error(`unknown keyword "${head}"`)
      return [head!, rest!.trim()]
    }),
  )
}

/** Builds the observed state. `before` is the status that the previous planner run returned, if any. */
export function observedClusterFromCase(
  lines: CaseLinesByKeyword,
  nowMs: number,
  before: TrackerClusterStatus | null,
): ObservedCluster {
  const pods = parsePodsLine(lines, nowMs)
  const raft = parseRaftLine(lines)
  const status = before ?? parseStatusLine(lines, pods, raft, nowMs)
  const meta = parseTokens(lines.get('meta') ?? '')
  const has = (key: string): boolean => meta.some((w) => w.key === key)
  const annotations = Object.fromEntries(
    meta
      .filter((w) => /^(recover|rotate-key|restart|allow-skew)$/.test(w.key))
      .map((w) => [`skep.dev/${w.key}`, w.value]),
  )
  return {
    trackerCluster: {
      apiVersion: 'skep.dev/v1alpha1',
      kind: 'TrackerCluster',
      metadata: {
        name: meta.find((w) => w.key === 'name')?.value ?? TEST_CLUSTER_NAME,
        namespace: TEST_NAMESPACE,
        uid: 'u1',
        generation: 1,
        resourceVersion: '1',
        annotations,
        finalizers: has('finalizer') ? [CLUSTER_FINALIZER] : [],
        ...(has('deleting') ? { deletionTimestamp: formatRfc3339(nowMs) } : {}),
      },
      spec: parseSpecLine(lines.get('spec') ?? ''),
      status,
    },
    staleCacheReason: lines.get('stale') ?? null,
    lastStepError: lines.get('failure') ?? '',
    driftedObjects: parseTokens(lines.get('drift') ?? '').map((w) => {
      const [kind, rest] = w.key.split('/')
      const [name, absent] = rest!.split(':')
      return {
        kind: kind as ObservedCluster['driftedObjects'][number]['kind'],
        name: name!,
        isMissing: absent === 'absent',
      }
    }),
    bootstrapConfig: parseBootstrapConfigLine(lines, status),
    networkKey: parseNetworkKeyLine(lines),
    certificate: observedCertificateFromCase(lines),
    statefulSet: parseStatefulSetLine(lines, pods),
    pods,
    podCreationError: lines.get('rejected') ?? '',
    volumeClaims: parseVolumeClaimsLine(lines, pods),
    multicast: parseMulticastLine(lines),
    services: parseTokens(lines.get('services') ?? '').map((w) => ({
      name: `${TEST_CLUSTER_NAME}-${w.key}`,
      protocol: w.key as 'udp' | 'http',
      type: 'LoadBalancer',
      externalTrafficPolicy: w.value.split(',')[0]!,
      nodePort: null,
      loadBalancerAddresses: w.value.endsWith(',pending') ? [] : ['192.0.2.1'],
    })),
    perReplicaServices: parseServiceTargetsLine(lines.get('targets') ?? ''),
    jobs: parseJobsLine(lines),
    members: replicaStatusesFromCase(lines, pods, raft),
    readyUdpEndpointCount: Number(lines.get('endpoints') ?? pods.filter((p) => p.isReady).length),
    operatorVersion: '1.2.0',
  }
}

function parseSpecLine(line: string): TrackerClusterSpec {
  const spec: Record<string, unknown> = {
    image: { repository: 'registry.example/skep', tag: '1.2.0' },
  }
  for (const { key, value: text } of parseTokens(line)) {
    const path = key.split('.')
    let at = spec
    for (const part of path.slice(0, -1)) at = (at[part] ??= {}) as Record<string, unknown>
    at[path.at(-1)!] = parseNumberBooleanOrString(text)
  }
  return spec
}

function parsePodsLine(lines: CaseLinesByKeyword, nowMs: number): ObservedPod[] {
  return [...parseTokensByPodOrdinal(lines.get('pods') ?? '')].map(([ordinal, flags]) => {
    const of = (key: string): string | undefined => flags.find((w) => w.key === key)?.value
    for (const { key } of flags)
      if (!/^(ready|unready|pending|deleting|old|waiting|exit|exited|young|created|lost|uid|node)$/.test(key))
        throw new Error(`unknown pod flag "${key}"`)
    const isReady = of('ready') !== undefined || of('young') !== undefined
    return {
      name: replicaPodName(TEST_CLUSTER_NAME, ordinal),
      ordinal,
      uid: of('uid') ?? `pod${ordinal}`,
      podTemplateRevision: of('old') === undefined ? 'new' : 'old',
      phase: of('pending') === undefined ? 'Running' : 'Pending',
      isReady,
      readinessChangedAtMs: nowMs - (of('young') === undefined ? 3_600_000 : parseDurationMs(of('young')!)),
      isTerminating: of('deleting') !== undefined,
      createdAtMs: nowMs - (of('created') === undefined ? 3_600_000 : parseDurationMs(of('created')!)),
      nodeName: of('pending') === undefined ? `node${of('node') ?? ordinal}` : '',
      waitingReason: of('waiting') ?? '',
      lastExitCode: of('exit') === undefined ? null : Number(of('exit')),
      lastExitAtMs: of('exited') === undefined ? null : nowMs - parseDurationMs(of('exited')!),
    }
  })
}

type CaseRaftMember = RaftMember & { readonly isLeader: boolean; readonly ordinal: number }

function parseRaftLine(lines: CaseLinesByKeyword): CaseRaftMember[] {
  return (lines.get('raft') ?? '').split(/\s+(?![^(]*\))/).flatMap((text) =>
    [...parseTokensByPodOrdinal(text)].map(([ordinal, flags]) => {
      const of = (key: string): string | undefined => flags.find((w) => w.key === key)?.value
      for (const { key } of flags)
        if (!/^(voter|learner|leader|lag|unreachable|id|replaces|diskfailing|draining|name)$/.test(key))
          throw new Error(`unknown member flag "${key}"`)
      const isLeader = of('leader') !== undefined
      return {
        id: of('id') ?? String(100 + ordinal),
        name: of('name') ?? replicaPodName(TEST_CLUSTER_NAME, ordinal),
        ordinal,
        isVoter: of('voter') !== undefined,
        isLeader,
        lagEntries: isLeader ? 0 : Number(of('lag') ?? 0),
        lastContactMsAgo: isLeader
          ? 0
          : of('unreachable') === undefined
            ? 200
            : parseDurationMs(of('unreachable') || '1h'),
        replacedMemberID: of('replaces') ?? '0',
        isDiskFailing: of('diskfailing') !== undefined,
        isDraining: of('draining') !== undefined,
      }
    }),
  )
}

function replicaStatusesFromCase(
  lines: CaseLinesByKeyword,
  pods: readonly ObservedPod[],
  raft: readonly CaseRaftMember[],
): ObservedReplicaStatus[] {
  const overrides = parseTokensByPodOrdinal(lines.get('reports') ?? '')
  return pods.map((pod) => {
    const { ordinal } = pod
    const flags = overrides.get(ordinal) ?? []
    const lost =
      /(^|,)(lost|pending|waiting)/.test(podFlagsTextOf(lines, ordinal)) ||
      flags.some((w) => w.key === 'unreachable')
    const base = { podName: pod.name, ordinal, podUid: pod.uid }
    if (lost) return { ...base, reportAgeMs: Number.POSITIVE_INFINITY, report: null, error: 'no response' }
    const age = flags.find((w) => w.key === 'age')
    return {
      ...base,
      reportAgeMs: age === undefined ? 500 : parseDurationMs(age.value),
      error: '',
      report: statusReportFromCase(lines, ordinal, flags, raft),
    }
  })
}

function podFlagsTextOf(lines: CaseLinesByKeyword, ordinal: number): string {
  return new RegExp(`(?:^|\\s)${ordinal}:(\\S*)`).exec(lines.get('pods') ?? '')?.[1] ?? ''
}

function statusReportFromCase(
  lines: CaseLinesByKeyword,
  ordinal: number,
  flags: readonly KeyValueToken[],
  raft: readonly CaseRaftMember[],
): ReplicaStatusReport {
  const of = (key: string): string | undefined => flags.find((w) => w.key === key)?.value
  for (const { key } of flags)
    if (
      !/^(joining|removed|cluster|term|leader|changing|age|keys|commit|last|notready|fault|draining|voters|id)$/.test(
        key,
      )
    )
      throw new Error(`unknown report flag "${key}"`)
  const me = raft.find((m) => m.ordinal === ordinal)
  const joining = of('joining') !== undefined
  const versionLine = lines.get('version') ?? '1.2.0'
  const version = versionLine.includes(':')
    ? (parseTokensByPodOrdinal(versionLine).get(ordinal)?.[0]?.key ?? '1.2.0')
    : versionLine
  const [share = 0, shared = 0, loadTest = 0] = (lines.get('private') ?? '0').split(' ').map(Number)
  const reportedVoters = Number(of('voters') ?? 0)
  const others = Array.from({ length: reportedVoters }, (_, i) => ({
    ...DEFAULT_RAFT_VOTER,
    id: String(100 + i),
    name: replicaPodName(TEST_CLUSTER_NAME, i),
  }))
  return {
    name: replicaPodName(TEST_CLUSTER_NAME, ordinal),
    skepVersion: version,
    isReady: !joining,
    notReadyReason: of('notready') ?? '',
    bootstrapPendingReason: joining ? 'no cluster member has responded yet' : '',
    isDraining: of('draining') !== undefined,
    networkKeyIds: (of('keys') ?? 'a').split('/'),
    clusterID: joining ? '' : (of('cluster') ?? 'c1'),
    memberID: of('id') ?? me?.id ?? (of('voters') === undefined ? '0' : String(100 + ordinal)),
    isLeader: (me?.isLeader ?? false) || of('leader') !== undefined,
    term: Number(of('term') ?? 3),
    commitIndex: Number(of('commit') ?? 1000),
    lastLogIndex: Number(of('last') ?? 1000),
    isMembershipChanging: of('changing') !== undefined,
    removalReason: of('removed') === undefined ? '' : of('removed') || 'removed by entry 77',
    members: reportedVoters > 0 ? others : raft,
    certificate: loadedCertificateFromCase(lines),
    announcesPerSecond: Number(parseTokensByPodOrdinal(lines.get('load') ?? '').get(ordinal)?.[0]?.key ?? 0),
    announceCount: share > 0 ? 1000 : 0,
    privateIpAnnounceCount: share * 1000,
    sharedIpAnnounceCount: shared * 1000,
    loadTestAnnounceCount: loadTest * 1000,
    torrentCount: 10,
    peerCount: 100,
    swarmTableUsedFraction: Number(lines.get('table') ?? 0),
    isDiskFull: false,
    fault: of('fault') ?? '',
  }
}

const DEFAULT_RAFT_VOTER: RaftMember = {
  id: '0',
  name: '',
  isVoter: true,
  lagEntries: null,
  lastContactMsAgo: null,
  replacedMemberID: '0',
  isDiskFailing: false,
  isDraining: false,
}

function parseStatusLine(
  lines: CaseLinesByKeyword,
  pods: readonly ObservedPod[],
  raft: readonly CaseRaftMember[],
  nowMs: number,
): TrackerClusterStatus {
  const members: MemberStatusEntry[] = pods.flatMap((p) => {
    const lost = /lost\(([^)]*)\)/.exec(podFlagsTextOf(lines, p.ordinal))
    const unreachableSince = lost === null ? undefined : formatRfc3339(nowMs - parseDurationMs(lost[1]!))
    return unreachableSince === undefined
      ? []
      : [{ name: p.name, role: 'Unreachable', ready: false, unreachableSince }]
  })
  const voters = raft.filter((m) => m.isVoter).length
  const formed = {
    type: 'Ready',
    status: 'True',
    reason: 'Serving',
    message: '',
    lastTransitionTime: formatRfc3339(nowMs),
    observedGeneration: 1,
  }
  const status: Record<string, unknown> = {
    clusterID: 'c1',
    members,
    conditions: [formed],
    ...(voters > 0 ? { voters } : {}),
  }
  for (const { key, value: text } of parseTokens(lines.get('status') ?? '')) {
    if (key === 'new') delete status.conditions
    else if (key === 'recovery') status.recovery = { ...parseRecoveryStatus(text) }
    else if (text === 'none') delete status[key]
    else status[key] = parseNumberBooleanOrString(text)
  }
  return status
}

/** Parses a recovery status such as `Stopping survivor=1 size=3`. */
function parseRecoveryStatus(text: string): object {
  const [phase, ...rest] = text.split(' ')
  const fields = Object.fromEntries(rest.map((part) => part.split('=')).map(([k, n]) => [k, Number(n)]))
  return { phase, accepted: 'x', message: '', ...fields }
}

function parseBootstrapConfigLine(
  lines: CaseLinesByKeyword,
  status: TrackerClusterStatus,
): ObservedCluster['bootstrapConfig'] {
  const [mode, id] = (lines.get('config') ?? '').split(' ')
  if (mode === 'none') return null
  if (mode === 'create') return { bootstrapMode: 'create', clusterID: null }
  return { bootstrapMode: 'join', clusterID: id ?? status.clusterID ?? null }
}

function parseNetworkKeyLine(lines: CaseLinesByKeyword): ObservedCluster['networkKey'] {
  const line = lines.get('key')
  if (line === 'none') return null
  const all = parseTokens(line ?? '')
  const of = (key: string): string | undefined => all.find((w) => w.key === key)?.value
  return {
    secretName: of('secret') ?? `${TEST_CLUSTER_NAME}-network-key`,
    isOperatorGenerated: of('secret') === undefined,
    keyIds: (of('names') ?? (line === 'empty' ? '' : 'a')).split(' ').filter((n) => n !== ''),
    rotationId: of('rotation') ?? '',
    phase: (of('phase') ?? 'Done') as 'Adding' | 'Swapping' | 'Done',
  }
}

function parseStatefulSetLine(
  lines: CaseLinesByKeyword,
  pods: readonly ObservedPod[],
): ObservedCluster['statefulSet'] {
  const line = lines.get('sts')
  if (line === 'none') return null
  const all = parseTokens(line ?? '')
  const of = (key: string): string | undefined => all.find((w) => w.key === key)?.value
  const replicas = Number(of('replicas') ?? pods.length)
  const revision = of('revision') ?? 'new'
  return {
    uid: 's1',
    replicas,
    replicasWhenNotHibernated: Number(of('size') ?? replicas),
    hasMulticastSidecar: of('multicast') !== undefined,
    clientTlsMode: (of('tls') ?? 'off') as TlsMode,
    podTemplateRevision: revision === 'unknown' ? '' : revision,
    storage: of('storage') ?? requestedStorageOf(lines),
  }
}

function requestedStorageOf(lines: CaseLinesByKeyword): string {
  return describeStorage(withSpecDefaults(parseSpecLine(lines.get('spec') ?? '')).storage)
}

function parseVolumeClaimsLine(
  lines: CaseLinesByKeyword,
  pods: readonly ObservedPod[],
): ObservedVolumeClaim[] {
  const line = lines.get('claims')
  const spec = lines.get('spec') ?? ''
  const ownsClaims = spec.includes('storage.retention=Delete') && !spec.includes('purgeOnDelete=true')
  const all =
    line === undefined ? pods.map((p) => [p.ordinal, []] as const) : [...parseTokensByPodOrdinal(line)]
  return all.map(([ordinal, flags]) => ({
    name: replicaClaimName(TEST_CLUSTER_NAME, ordinal),
    ordinal,
    uid: `claim${ordinal}`,
    phase: flags.some((w: KeyValueToken) => w.key === 'pending') ? 'Pending' : 'Bound',
    isTerminating: flags.some((w: KeyValueToken) => w.key === 'deleting'),
    requestedStorageBytes: 2 ** 31,
    neverBound: flags
      .filter((w: KeyValueToken) => w.key === 'neverbound')
      .map((w: KeyValueToken) => ({
        storage: w.value || requestedStorageOf(lines),
        resourceVersion: '1',
      }))[0],
    bindingError: flags.find((w: KeyValueToken) => w.key === 'error')?.value ?? '',
    isOwnedByCluster:
      flags.some((w: KeyValueToken) => w.key === 'owned') ||
      (ownsClaims && !flags.some((w: KeyValueToken) => w.key === 'unowned')),
  }))
}

/** Parses a test case's `multicast` line. Returns null unless the case's spec enables multicast. */
function parseMulticastLine(lines: CaseLinesByKeyword): ObservedCluster['multicast'] {
  if (!/\bmulticast\.enabled=true/.test(lines.get('spec') ?? '')) return null
  const all = parseTokens(lines.get('multicast') ?? '')
  const of = (key: string): string | undefined => all.find((w) => w.key === key)?.value
  const nodes = of('nodes')
  return {
    eligibleNodeCount: nodes === undefined ? null : Number(nodes),
    clustersUsingHostPorts: of('portUsers')?.split(',') ?? [],
    olderClusterUsingSameGroup: of('conflict') ?? '',
    podSecurityLevel: of('enforces') ?? '',
    sidecars: all.flatMap(({ key, value: error }) =>
      /^\d+$/.test(key) ? [{ ordinal: Number(key), error: error === 'ok' ? '' : error }] : [],
    ),
  }
}

function observedCertificateFromCase(lines: CaseLinesByKeyword): ObservedCluster['certificate'] {
  const spec = withSpecDefaults(parseSpecLine(lines.get('spec') ?? ''))
  const all = parseTokens(lines.get('certificates') ?? '')
  const required = requiredCertificate(TEST_CLUSTER_NAME, spec)
  return required && { ...required, error: all.find((w) => w.key === 'tls')?.value ?? '' }
}

/** Parses a test case's `certificates` line into the certificate state that every replica reports. */
function loadedCertificateFromCase(lines: CaseLinesByKeyword): ReplicaStatusReport['certificate'] {
  const all = parseTokens(lines.get('certificates') ?? '')
  const of = (key: string): string | undefined => all.find((w) => w.key === key)?.value
  const expires = of('expires')
  if (expires === undefined) return null
  return { expiresAtMs: CASE_START_EPOCH_MS + parseDurationMs(expires), error: of('error') ?? '' }
}

/**
 * Parses per-replica Service targets. `1:2` means that replica 1's Services select pod 2, and `1:-` that they
 * select something else.
 */
function parseServiceTargetsLine(line: string): ObservedPerReplicaService[] {
  return [...parseTokensByPodOrdinal(line)].flatMap(([ordinal, [target]]) =>
    (['udp', 'http'] as const).map((part) => ({
      name: perReplicaServiceName(TEST_CLUSTER_NAME, part, ordinal),
      uid: `${part}${ordinal}`,
      ordinal,
      selectedPodOrdinal: target?.key === '-' ? null : Number(target?.key),
    })),
  )
}

function parseJobsLine(lines: CaseLinesByKeyword): ObservedJob[] {
  return (
    (lines.get('jobs') ?? '').match(/\w+:\d+=\w+(\([^)]*\))?/g)?.map((text) => {
      const [, purpose, ordinal, state, message] = /^(\w+):(\d+)=(\w+)(?:\((.*)\))?$/.exec(text)!
      return {
        name: `${TEST_CLUSTER_NAME}-${purpose}-${ordinal}`,
        purpose: purpose as ObservedJob['purpose'],
        ordinal: Number(ordinal),
        state: state as ObservedJob['state'],
        failureMessage: message ?? '',
      }
    }) ?? []
  )
}

/** Formats a plan as the expected output of a test case. Most healthy conditions are omitted. */
export function formatPlan(p: ReconcilePlan, withEvents: boolean): string {
  const normalStatus: Readonly<Record<string, string>> = {
    Degraded: 'False',
    QuorumAtRisk: 'False',
    Stalled: 'False',
    Progressing: '-',
    ClientIPPreserved: 'Unknown',
  }
  return [
    `step     ${formatStep(p.step)}`,
    `reason   ${p.reason}: ${p.message}`,
    ...p.conditions
      .filter(
        (c) =>
          (c.status !== normalStatus[c.type] || c.reason === 'SharedNode') &&
          !/^(Progressing|Reconciling)$/.test(c.type),
      )
      .map((c) => `status   ${c.type}=${c.status} ${c.reason} "${c.message}"`),
    ...(p.status.recovery === undefined ? [] : [`recovery ${p.status.recovery.phase}`]),
    ...(withEvents ? p.events.map((e) => `event    ${e.type} ${e.reason}`) : []),
    `requeue  ${p.requeueAfterMs < 1000 ? `${p.requeueAfterMs}ms` : `${p.requeueAfterMs / 1000}s`}`,
  ].join('\n')
}

function formatStep(step: ReconcileStep): string {
  const { kind, ...rest } = step as ReconcileStep & Record<string, unknown>
  const parts = Object.entries(rest).map(([key, v]) => {
    if (key === 'objectDecisions') {
      const d = v as OwnedObjectDecisions
      const lead = d.serviceTargets.length === 0 ? '' : ` targets=${d.serviceTargets.join(',')}`
      const modes = d.clientTlsMode === 'off' ? [] : [`tls=${d.clientTlsMode}`]
      const more = [lead, ...(d.hasMulticastSidecar ? ['multicast'] : []), ...modes].join(' ')
      return `bootstrap=${d.bootstrapMode} size=${d.replicasWhenNotHibernated}${kind === 'apply' ? ` replicas=${d.statefulSetReplicas}` : ''}${more}`
    }
    if (key === 'objects')
      return `objects=${(v as { kind: string; name: string }[]).map((o) => `${o.kind}/${o.name}`).join(',')}`
    return `${key}=${Array.isArray(v) ? v.join(',') : String(v)}`
  })
  return [kind, ...parts].join(' ')
}
