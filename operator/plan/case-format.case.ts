// Text format for planner test cases. Parses a compact description into the observed state, and formats a
// plan as text. Unknown keywords are rejected so that a typo cannot weaken a case.
//
//   spec     replicas=3 storage.retention=Delete       spec fields
//   meta     deleting finalizer recover=(...)          metadata and annotations
//   pods     0:ready 1:lost(12m) 2:ready,old           flags for each pod
//   raft     0:voter,leader 1:voter 2:learner,lag=900  the leader's member list; omit for no leader
//   reports  1:joining 2:removed 0:cluster=other       overrides for the replicas' reports
//   claims   0 1 2:deleting                            default: one per pod
//   sts      replicas=3 size=3 revision=new            default: one replica per pod; none: no StatefulSet
//   status   clusterID=none voters=5 new               default: formed cluster c1, voters as in raft
//   config   join | create | none
//   drift    StatefulSet/t ConfigMap/t-config:absent
//   jobs     recover:2=failed(no space)
//   key      names=(a b) phase=Adding rotation=v
//   load     0:5000 1:5000                             announces per second
//   private  0.9                                       fraction of announces from private addresses
//   services udp=Cluster
//   multicast nodes=2 conflict=n/other 0=ok 1=(no eth1)  environment, and each sidecar's error
//   certificates tls=(does not exist) expires=480h error=()   Secret problems, replicas' reports
//   targets  0:0 1:2 2:-                               per-replica Service targets; - for a foreign one
//   failure  disk full                                 error of the last step
//   version  1.2.0                                     of all replicas, or 0:1.1.0 1:1.2.0

import { withDefaults } from '../api/defaults.ts'
import { FINALIZER } from '../api/labels.ts'
import { claimName, perReplicaServiceName, podName } from '../api/names.ts'
import type {
  MemberReport,
  ObservedClaim,
  ObservedCluster,
  ObservedJob,
  ObservedMember,
  ObservedPod,
  ObservedReplicaService,
  RaftMember,
} from '../api/observed.ts'
import type { OwnedObjectDecisions, Plan, Step } from '../api/steps.ts'
import type { MemberState, TlsMode, TrackerClusterSpec, TrackerClusterStatus } from '../api/types.ts'
import { durationMs, rfc3339 } from '../api/units.ts'
import { requiredCertificates } from '../resources/certificates.ts'

const NAME = 't'
const NAMESPACE = 'n'
/** Simulated time at which every planner test case starts, in milliseconds since the epoch. */
export const START_MS = Date.parse('2026-01-03T12:00:00Z')

type Token = { readonly key: string; readonly value: string }
/** Parses tokens such as `a`, `a=b`, `a(b)` and `a=(b c)` into keys and values. */
const parseTokens = (line: string): Token[] =>
  (line.match(/[^\s(]*\([^)]*\)|\S+/g) ?? []).map((text) => {
    const m = /^([^=(]+)(?:=?\((.*)\)|=(.*))?$/.exec(text)
    if (m === null) throw new Error(`invalid token "${text}"`)
    return { key: m[1]!, value: m[2] ?? m[3] ?? '' }
  })

/** Parses a line such as `0:ready,old 1:lost(12m)` into tokens by ordinal. */
const tokensByOrdinal = (line: string): Map<number, Token[]> =>
  new Map(
    (line.match(/\d+(?::(?:[^\s(]|\([^)]*\))+)?/g) ?? []).map((text) => {
      const [, ordinal, rest] = /^(\d+):?(.*)$/.exec(text)!
      return [Number(ordinal), parseTokens((rest ?? '').replace(/,(?![^(]*\))/g, ' '))]
    }),
  )

const parseDurationMs = (text: string): number => {
  const n = durationMs(text)
  if (n === null) throw new Error(`invalid duration "${text}"`)
  return n
}

const parseValue = (text: string): unknown => {
  if (/^-?\d+(\.\d+)?$/.test(text)) return Number(text)
  return text === 'true' ? true : text === 'false' ? false : text
}

export type CaseLines = ReadonlyMap<string, string>

export const linesOf = (input: string): Map<string, string> => {
  const known =
    /^(spec|meta|pods|raft|reports|claims|sts|status|config|drift|jobs|key|load|private|services|multicast|certificates|targets|version|stale|table|failure)$/
  return new Map(
    input.split('\n').map((line) => {
      const [, head, rest] = /^(\S+)\s*(.*)$/.exec(line)!
      if (!known.test(head!)) throw new Error(`unknown keyword "${head}"`)
      return [head!, rest!.trim()]
    }),
  )
}

/** Builds the observed state. `before` is the status from the case's previous plan, if any. */
export const observedOf = (
  lines: CaseLines,
  nowMs: number,
  before: TrackerClusterStatus | null,
): ObservedCluster => {
  const pods = podsOf(lines, nowMs)
  const raft = raftMembersOf(lines)
  const status = before ?? parseStatusLine(lines, pods, raft, nowMs)
  const meta = parseTokens(lines.get('meta') ?? '')
  const has = (key: string): boolean => meta.some((w) => w.key === key)
  const annotations = Object.fromEntries(
    meta
      .filter((w) => /^(recover|rotate-key|restart|allow-skew)$/.test(w.key))
      .map((w) => [`skep.dev/${w.key}`, w.value]),
  )
  return {
    resource: {
      apiVersion: 'skep.dev/v1alpha1',
      kind: 'TrackerCluster',
      metadata: {
        name: meta.find((w) => w.key === 'name')?.value ?? NAME,
        namespace: NAMESPACE,
        uid: 'u1',
        generation: 1,
        resourceVersion: '1',
        annotations,
        finalizers: has('finalizer') ? [FINALIZER] : [],
        ...(has('deleting') ? { deletionTimestamp: rfc3339(nowMs) } : {}),
      },
      spec: specOf(lines.get('spec') ?? ''),
      status,
    },
    staleCacheReason: lines.get('stale') ?? null,
    lastStepError: lines.get('failure') ?? '',
    drift: parseTokens(lines.get('drift') ?? '').map((w) => {
      const [kind, rest] = w.key.split('/')
      const [name, absent] = rest!.split(':')
      return {
        kind: kind as ObservedCluster['drift'][number]['kind'],
        name: name!,
        absent: absent === 'absent',
      }
    }),
    config: configOf(lines, status),
    key: keyOf(lines),
    certificates: certificatesOf(lines),
    statefulSet: statefulSetOf(lines, pods),
    pods,
    claims: claimsOf(lines, pods),
    multicast: multicastOf(lines),
    services: parseTokens(lines.get('services') ?? '').map((w) => ({
      name: `${NAME}-${w.key}`,
      protocol: w.key as 'udp' | 'http',
      type: 'LoadBalancer',
      externalTrafficPolicy: w.value,
      nodePort: null,
      loadBalancerAddresses: [],
    })),
    replicaServices: replicaServicesOf(lines.get('targets') ?? ''),
    jobs: jobsOf(lines),
    members: membersOf(lines, pods, raft),
    readyEndpointCount: pods.filter((p) => p.ready).length,
    version: '1.2.0',
  }
}

const specOf = (line: string): TrackerClusterSpec => {
  const spec: Record<string, unknown> = {
    image: { repository: 'registry.example/skep', tag: '1.2.0' },
  }
  for (const { key, value: text } of parseTokens(line)) {
    const path = key.split('.')
    let at = spec
    for (const part of path.slice(0, -1)) at = (at[part] ??= {}) as Record<string, unknown>
    at[path.at(-1)!] = parseValue(text)
  }
  return spec
}

const podsOf = (lines: CaseLines, nowMs: number): ObservedPod[] =>
  [...tokensByOrdinal(lines.get('pods') ?? '')].map(([ordinal, flags]) => {
    const of = (key: string): string | undefined => flags.find((w) => w.key === key)?.value
    for (const { key } of flags)
      if (!/^(ready|unready|pending|deleting|old|waiting|exit|young|created|lost|uid)$/.test(key))
        throw new Error(`unknown pod flag "${key}"`)
    const ready = of('ready') !== undefined || of('young') !== undefined
    return {
      name: podName(NAME, ordinal),
      ordinal,
      uid: of('uid') ?? `pod${ordinal}`,
      revision: of('old') === undefined ? 'new' : 'old',
      phase: of('pending') === undefined ? 'Running' : 'Pending',
      ready,
      readySinceMs: nowMs - (of('young') === undefined ? 3_600_000 : parseDurationMs(of('young')!)),
      deleting: of('deleting') !== undefined,
      createdAtMs: nowMs - (of('created') === undefined ? 3_600_000 : parseDurationMs(of('created')!)),
      node: of('pending') === undefined ? `node${ordinal}` : '',
      waitingReason: of('waiting') ?? '',
      exitCode: of('exit') === undefined ? null : Number(of('exit')),
    }
  })

type CaseRaftMember = RaftMember & { readonly isLeader: boolean; readonly ordinal: number }

const raftMembersOf = (lines: CaseLines): CaseRaftMember[] =>
  (lines.get('raft') ?? '').split(/\s+(?![^(]*\))/).flatMap((text) =>
    [...tokensByOrdinal(text)].map(([ordinal, flags]) => {
      const of = (key: string): string | undefined => flags.find((w) => w.key === key)?.value
      for (const { key } of flags)
        if (!/^(voter|learner|leader|lag|unreachable|id|replaces|diskfailing|draining|name)$/.test(key))
          throw new Error(`unknown member flag "${key}"`)
      const isLeader = of('leader') !== undefined
      return {
        id: of('id') ?? String(100 + ordinal),
        name: of('name') ?? podName(NAME, ordinal),
        ordinal,
        voter: of('voter') !== undefined,
        isLeader,
        lagEntries: isLeader ? 0 : Number(of('lag') ?? 0),
        lastContactMsAgo: isLeader
          ? 0
          : of('unreachable') === undefined
            ? 200
            : parseDurationMs(of('unreachable') || '1h'),
        replacedMemberID: of('replaces') ?? '0',
        diskFailing: of('diskfailing') !== undefined,
        draining: of('draining') !== undefined,
      }
    }),
  )

const membersOf = (
  lines: CaseLines,
  pods: readonly ObservedPod[],
  raft: readonly CaseRaftMember[],
): ObservedMember[] => {
  const overrides = tokensByOrdinal(lines.get('reports') ?? '')
  return pods.map((pod) => {
    const { ordinal } = pod
    const flags = overrides.get(ordinal) ?? []
    const lost =
      /(^|,)(lost|pending|waiting)/.test(podFlagsOf(lines, ordinal)) ||
      flags.some((w) => w.key === 'unreachable')
    const base = { pod: pod.name, ordinal, podUid: pod.uid }
    if (lost) return { ...base, ageMs: Number.POSITIVE_INFINITY, report: null, error: 'no response' }
    const age = flags.find((w) => w.key === 'age')
    return {
      ...base,
      ageMs: age === undefined ? 500 : parseDurationMs(age.value),
      error: '',
      report: reportOf(lines, ordinal, flags, raft),
    }
  })
}

const podFlagsOf = (lines: CaseLines, ordinal: number): string =>
  new RegExp(`(?:^|\\s)${ordinal}:(\\S*)`).exec(lines.get('pods') ?? '')?.[1] ?? ''

const reportOf = (
  lines: CaseLines,
  ordinal: number,
  flags: readonly Token[],
  raft: readonly CaseRaftMember[],
): MemberReport => {
  const of = (key: string): string | undefined => flags.find((w) => w.key === key)?.value
  for (const { key } of flags)
    if (
      !/^(joining|removed|cluster|term|leader|changing|age|keys|commit|last|notready|draining|voters|id|xdp)$/.test(
        key,
      )
    )
      throw new Error(`unknown report flag "${key}"`)
  const me = raft.find((m) => m.ordinal === ordinal)
  const leader = raft.find((m) => m.isLeader)
  const joining = of('joining') !== undefined
  const versions = tokensByOrdinal(lines.get('version') ?? '')
  const version =
    versions.get(ordinal)?.[0]?.key ?? (versions.size > 0 ? '1.2.0' : (lines.get('version') ?? '1.2.0'))
  const share = Number(lines.get('private') ?? 0)
  const reportedVoters = Number(of('voters') ?? 0)
  const others = Array.from({ length: reportedVoters }, (_, i) => ({
    ...EMPTY_MEMBER,
    id: String(100 + i),
    name: podName(NAME, i),
  }))
  return {
    name: podName(NAME, ordinal),
    version,
    ready: !joining,
    notReadyReason: of('notready') ?? '',
    bootstrapPendingReason: joining ? 'no cluster member has responded yet' : '',
    draining: of('draining') !== undefined,
    networkKeyIds: (of('keys') ?? 'a').split('/'),
    clusterID: joining ? '' : (of('cluster') ?? 'c1'),
    memberID: of('id') ?? me?.id ?? (of('voters') === undefined ? '0' : String(100 + ordinal)),
    isLeader: (me?.isLeader ?? false) || of('leader') !== undefined,
    leaderID: leader?.id ?? '0',
    term: Number(of('term') ?? 3),
    commitIndex: Number(of('commit') ?? 1000),
    lastIndex: Number(of('last') ?? 1000),
    membershipChanging: of('changing') !== undefined,
    membershipPendingReason: '',
    removalReason: of('removed') === undefined ? '' : of('removed') || 'removed by entry 77',
    members: reportedVoters > 0 ? others : raft,
    certificates: certificateReportsOf(lines),
    announcesPerSecond: Number(tokensByOrdinal(lines.get('load') ?? '').get(ordinal)?.[0]?.key ?? 0),
    announceCount: share > 0 ? 1000 : 0,
    privateAnnounceCount: share * 1000,
    torrentCount: 10,
    peerCount: 100,
    swarmTableUsage: Number(lines.get('table') ?? 0),
    diskFull: false,
    xdpError: of('xdp') ?? null,
  }
}

const EMPTY_MEMBER: RaftMember = {
  id: '0',
  name: '',
  voter: true,
  lagEntries: null,
  lastContactMsAgo: null,
  replacedMemberID: '0',
  diskFailing: false,
  draining: false,
}

const parseStatusLine = (
  lines: CaseLines,
  pods: readonly ObservedPod[],
  raft: readonly CaseRaftMember[],
  nowMs: number,
): TrackerClusterStatus => {
  const members: MemberState[] = pods.flatMap((p) => {
    const lost = /lost\(([^)]*)\)/.exec(podFlagsOf(lines, p.ordinal))
    const silentSince = lost === null ? undefined : rfc3339(nowMs - parseDurationMs(lost[1]!))
    return silentSince === undefined ? [] : [{ name: p.name, role: 'Unreachable', ready: false, silentSince }]
  })
  const voters = raft.filter((m) => m.voter).length
  const formed = {
    type: 'Ready',
    status: 'True',
    reason: 'Serving',
    message: '',
    lastTransitionTime: rfc3339(nowMs),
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
    else if (key === 'recovery') status.recovery = { ...recoveryOf(text) }
    else if (text === 'none') delete status[key]
    else status[key] = parseValue(text)
  }
  return status
}

/** Parses a recovery status such as `Stopping survivor=1 size=3`. */
const recoveryOf = (text: string): object => {
  const [phase, ...rest] = text.split(' ')
  const fields = Object.fromEntries(rest.map((part) => part.split('=')).map(([k, n]) => [k, Number(n)]))
  return { phase, accepted: 'x', message: '', ...fields }
}

const configOf = (lines: CaseLines, status: TrackerClusterStatus): ObservedCluster['config'] => {
  const [mode, id] = (lines.get('config') ?? '').split(' ')
  if (mode === 'none') return null
  if (mode === 'create') return { bootstrap: 'create', clusterID: null }
  return { bootstrap: 'join', clusterID: id ?? status.clusterID ?? null }
}

const keyOf = (lines: CaseLines): ObservedCluster['key'] => {
  const line = lines.get('key')
  if (line === 'none') return null
  const all = parseTokens(line ?? '')
  const of = (key: string): string | undefined => all.find((w) => w.key === key)?.value
  return {
    secretName: of('secret') ?? `${NAME}-network-key`,
    generated: of('secret') === undefined,
    names: (of('names') ?? (line === 'empty' ? '' : 'a')).split(' ').filter((n) => n !== ''),
    rotation: of('rotation') ?? '',
    phase: (of('phase') ?? 'Done') as 'Adding' | 'Swapping' | 'Done',
  }
}

const statefulSetOf = (lines: CaseLines, pods: readonly ObservedPod[]): ObservedCluster['statefulSet'] => {
  const line = lines.get('sts')
  if (line === 'none') return null
  const all = parseTokens(line ?? '')
  const of = (key: string): string | undefined => all.find((w) => w.key === key)?.value
  const replicas = Number(of('replicas') ?? pods.length)
  const revision = of('revision') ?? 'new'
  return {
    uid: 's1',
    replicas,
    size: Number(of('size') ?? replicas),
    multicast: of('multicast') !== undefined,
    tls: (of('tls') ?? 'off') as TlsMode,
    replicaTls: (of('replica-tls') ?? 'off') as TlsMode,
    replicaSecret: of('replica-tls') === undefined ? '' : 'inner',
    revision: revision === 'unknown' ? '' : revision,
    deleting: false,
  }
}

const claimsOf = (lines: CaseLines, pods: readonly ObservedPod[]): ObservedClaim[] => {
  const line = lines.get('claims')
  const all = line === undefined ? pods.map((p) => [p.ordinal, []] as const) : [...tokensByOrdinal(line)]
  return all.map(([ordinal, flags]) => ({
    name: claimName(NAME, ordinal),
    ordinal,
    uid: `claim${ordinal}`,
    phase: flags.some((w: Token) => w.key === 'pending') ? 'Pending' : 'Bound',
    deleting: flags.some((w: Token) => w.key === 'deleting'),
    requestedBytes: 2 ** 31,
  }))
}

/** Parses a test case's `multicast` line. Returns null unless the case's spec enables multicast. */
const multicastOf = (lines: CaseLines): ObservedCluster['multicast'] => {
  if (!/\bmulticast\.enabled=true/.test(lines.get('spec') ?? '')) return null
  const all = parseTokens(lines.get('multicast') ?? '')
  const of = (key: string): string | undefined => all.find((w) => w.key === key)?.value
  const nodes = of('nodes')
  return {
    eligibleNodeCount: nodes === undefined ? null : Number(nodes),
    clustersUsingHostPorts: of('portUsers')?.split(',') ?? [],
    conflictingCluster: of('conflict') ?? '',
    podSecurityLevel: of('enforces') ?? '',
    sidecars: all.flatMap(({ key, value: error }) =>
      /^\d+$/.test(key) ? [{ ordinal: Number(key), error: error === 'ok' ? '' : error }] : [],
    ),
  }
}

const certificatesOf = (lines: CaseLines): ObservedCluster['certificates'] => {
  const spec = withDefaults(specOf(lines.get('spec') ?? ''), '')
  const all = parseTokens(lines.get('certificates') ?? '')
  return requiredCertificates(NAME, spec).map((required) => ({
    ...required,
    error: all.find((w) => w.key === required.purpose)?.value ?? '',
  }))
}

/** Parses a test case's `certificates` line into the certificate state that every replica reports. */
const certificateReportsOf = (lines: CaseLines): MemberReport['certificates'] => {
  const all = parseTokens(lines.get('certificates') ?? '')
  const of = (key: string): string | undefined => all.find((w) => w.key === key)?.value
  const expires = of('expires')
  if (expires === undefined) return []
  return [{ purpose: 'tls', expiresAtMs: START_MS + parseDurationMs(expires), error: of('error') ?? '' }]
}

/**
 * Parses per-replica Service targets. `1:2` means that replica 1's Services select pod 2, and `1:-` that they
 * select something else.
 */
const replicaServicesOf = (line: string): ObservedReplicaService[] =>
  [...tokensByOrdinal(line)].flatMap(([ordinal, [target]]) =>
    (['udp', 'http'] as const).map((part) => ({
      name: perReplicaServiceName(NAME, part, ordinal),
      uid: `${part}${ordinal}`,
      ordinal,
      target: target?.key === '-' ? null : Number(target?.key),
    })),
  )

const jobsOf = (lines: CaseLines): ObservedJob[] =>
  (lines.get('jobs') ?? '').match(/\w+:\d+=\w+(\([^)]*\))?/g)?.map((text) => {
    const [, purpose, ordinal, state, message] = /^(\w+):(\d+)=(\w+)(?:\((.*)\))?$/.exec(text)!
    return {
      name: `${NAME}-${purpose}-${ordinal}`,
      purpose: purpose as ObservedJob['purpose'],
      ordinal: Number(ordinal),
      state: state as ObservedJob['state'],
      message: message ?? '',
    }
  }) ?? []

/** Formats a plan as text. Conditions in their normal state are mostly omitted. */
export const formatPlan = (p: Plan, withEvents: boolean): string => {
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
      .filter((c) => c.status !== normalStatus[c.type] && c.type !== 'Progressing')
      .map((c) => `status   ${c.type}=${c.status} ${c.reason} "${c.message}"`),
    ...(p.status.recovery === undefined ? [] : [`recovery ${p.status.recovery.phase}`]),
    ...(withEvents ? p.events.map((e) => `event    ${e.type} ${e.reason}`) : []),
    `requeue  ${p.requeueAfterMs < 1000 ? `${p.requeueAfterMs}ms` : `${p.requeueAfterMs / 1000}s`}`,
  ].join('\n')
}

const formatStep = (step: Step): string => {
  const { kind, ...rest } = step as Step & Record<string, unknown>
  const parts = Object.entries(rest).map(([key, v]) => {
    if (key === 'decisions') {
      const d = v as OwnedObjectDecisions
      const lead = d.targets.length === 0 ? '' : ` targets=${d.targets.join(',')}`
      const modes = (['tls', 'replicaTls'] as const).flatMap((m) => (d[m] === 'off' ? [] : `${m}=${d[m]}`))
      const more = [lead, ...(['multicast', 'xdp'] as const).filter((m) => d[m]), ...modes].join(' ')
      return `bootstrap=${d.bootstrap} size=${d.size}${kind === 'apply' ? ` replicas=${d.replicas}` : ''}${more}`
    }
    if (key === 'objects')
      return `objects=${(v as { kind: string; name: string }[]).map((o) => `${o.kind}/${o.name}`).join(',')}`
    return `${key}=${Array.isArray(v) ? v.join(',') : String(v)}`
  })
  return [kind, ...parts].join(' ')
}
