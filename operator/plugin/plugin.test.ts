// Tests the kubectl calls, output and exit codes of `kubectl skep`, using a fake kubectl.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { KubeObject } from '../api/clients.ts'
import type { TrackerCluster } from '../api/types.ts'
import { type ClusterObjects, diagnoseCluster } from './doctor.ts'
import { runKubectlPlugin } from './plugin.ts'

const NOW_MS = Date.parse('2026-01-02T00:00:00Z')
const CONDITION_TRANSITION_TIME = '2026-01-01T23:59:00Z'

const fakeTrackerCluster = (status: Partial<NonNullable<TrackerCluster['status']>> = {}): TrackerCluster => ({
  apiVersion: 'skep.dev/v1alpha1',
  kind: 'TrackerCluster',
  metadata: { name: 'hive', namespace: 'n', uid: 'u', generation: 2, resourceVersion: '1' },
  spec: { replicas: 2 },
  status: {
    observedGeneration: 2,
    leader: 'hive-1',
    term: 7,
    readyReplicas: 2,
    desiredReplicas: 2,
    voters: 1,
    conditions: [fakeCondition('Ready', 'True'), fakeCondition('ClientIPPreserved', 'True')],
    members: [
      { name: 'hive-0', role: 'Learner', ready: true, lag: 0, node: 'a' },
      { name: 'hive-1', role: 'Leader', ready: true, node: 'b' },
    ],
    ...status,
  },
})
const fakeCondition = (type: string, status: 'True' | 'False') => ({
  type,
  status,
  reason: 'Because',
  message: `A message about ${type}.`,
  lastTransitionTime: CONDITION_TRANSITION_TIME,
  observedGeneration: 2,
})
const kubeObject = (kind: string, name: string, rest: object = {}, labels = {}): KubeObject => ({
  apiVersion: 'v1',
  kind,
  metadata: { name, namespace: 'n', labels },
  ...rest,
})
const fakeService = (part: string, spec: object = {}, status: object = {}): KubeObject =>
  kubeObject(
    'Service',
    `hive-${part}`,
    {
      spec: {
        type: 'NodePort',
        externalTrafficPolicy: 'Local',
        ports: [{ port: 6969, nodePort: 30069 }],
        ...spec,
      },
      status,
    },
    { 'skep.dev/part': part },
  )
const endpointSlice = (part: string, ready: boolean): KubeObject =>
  kubeObject(
    'EndpointSlice',
    `hive-${part}-x`,
    { endpoints: [{ nodeName: 'a', conditions: { ready } }] },
    { 'kubernetes.io/service-name': `hive-${part}` },
  )
const fakePod = (name: string, nodeName: string, container: object = {}): KubeObject =>
  kubeObject('Pod', name, {
    spec: { nodeName },
    status: {
      phase: 'Running',
      containerStatuses: [{ name: 'tracker', restartCount: 0, ready: true, image: 'i:1', ...container }],
    },
  })
/** Adds an unready sidecar. It is listed first because Kubernetes sorts container statuses by name. */
const withUnreadySidecar = (made: KubeObject): KubeObject => {
  const { containerStatuses } = made.status as { containerStatuses: readonly object[] }
  const other = { name: 'multicast', restartCount: 3, ready: false, image: 'i:1' }
  return { ...made, status: { ...made.status, containerStatuses: [other, ...containerStatuses] } }
}
const HEALTHY_OBJECTS: ClusterObjects = {
  cluster: fakeTrackerCluster(),
  services: [fakeService('udp'), fakeService('http')],
  slices: [endpointSlice('udp', true), endpointSlice('http', true)],
  pods: [fakePod('hive-0', 'a'), fakePod('hive-1', 'b')],
  claims: [kubeObject('PersistentVolumeClaim', 'data-hive-0', { status: { phase: 'Bound' } })],
  budgets: [kubeObject('PodDisruptionBudget', 'hive', { status: { disruptionsAllowed: 1 } })],
}

type FakeKubectlResponses = {
  clusterObjects?: ClusterObjects
  respondToExec?: (fakePod: string, args: readonly string[]) => string
}

async function runPluginWithFakeKubectl(
  args: readonly string[],
  { clusterObjects = HEALTHY_OBJECTS, respondToExec = () => '[]' }: FakeKubectlResponses = {},
) {
  const asked: string[] = []
  let [stdout, stderr] = ['', '']
  const lists: Record<string, readonly KubeObject[] | null> = {
    services: clusterObjects.services,
    endpointslices: clusterObjects.slices,
    pods: clusterObjects.pods,
    persistentvolumeclaims: clusterObjects.claims,
    poddisruptionbudgets: clusterObjects.budgets,
    'events.events.k8s.io': [
      {
        ...kubeObject('Event', 'e'),
        reason: 'Grown',
        note: 'hive-1 joins',
        eventTime: '2026-01-01T12:00:01Z',
        regarding: { kind: 'TrackerCluster', name: 'hive' },
      },
      { ...kubeObject('Event', 'f'), reason: 'Other', regarding: { kind: 'Pod', name: 'beehive-0' } },
    ] as unknown as KubeObject[],
  }
  const code = await runKubectlPlugin(args, {
    async runKubectl(args) {
      asked.push(args.join(' '))
      const rest = args.slice(args.findIndex((w) => w === 'get' || w === 'exec'))
      if (rest[0] === 'exec') return respondToExec(rest[3]!, rest.slice(rest.indexOf('ctl') + 1))
      if (rest[1] === 'trackerclusters.skep.dev')
        return JSON.stringify(rest[2] === '-o' ? { items: [clusterObjects.cluster] } : clusterObjects.cluster)
      const list = lists[rest[1]!]
      if (list === null || list === undefined) throw new Error(`${rest[1]} is forbidden`)
      return JSON.stringify({ items: list })
    },
    writeStdout: (text) => void (stdout += text),
    writeStderr: (text) => void (stderr += text),
    nowMs: () => NOW_MS,
  })
  return { code, stdout, stderr, asked }
}

test('the status command prints the leader, conditions with reasons, members and announce URLs', async () => {
  const { code, stdout } = await runPluginWithFakeKubectl(['status'])
  assert.equal(code, 0)
  for (const text of [
    /2 of 2 replicas ready, 1 voter, leader hive-1 \(term 7\)/,
    /Ready +True +Because: A message about Ready. \(60 s ago\)/,
    /hive-0 +Learner +ready/,
    /udp:\/\/NODE:30069\/announce/,
  ])
    assert.match(stdout, text)
  const unhealthy = {
    ...HEALTHY_OBJECTS,
    cluster: fakeTrackerCluster({ conditions: [fakeCondition('Ready', 'False')] }),
  }
  assert.equal((await runPluginWithFakeKubectl(['status', 'hive'], { clusterObjects: unhealthy })).code, 1)
})

test('the status command prints the multicast discovery hint when MulticastReady is True', async () => {
  const multicast = {
    ...fakeTrackerCluster({
      conditions: [fakeCondition('Ready', 'True'), fakeCondition('MulticastReady', 'True')],
    }),
  }
  const { stdout } = await runPluginWithFakeKubectl(['status'], {
    clusterObjects: { ...HEALTHY_OBJECTS, cluster: multicast },
  })
  assert.match(stdout, /MulticastReady +True +Because/)
  assert.match(stdout, /skep discover, or UDP to 239\.192\.69\.69:5556/)
  assert.doesNotMatch((await runPluginWithFakeKubectl(['status'])).stdout, /discover/)
})

test('the status command lists per-replica announce URLs as tiers, with the pod that serves each', async () => {
  const own = (ordinal: number, target: string): KubeObject => {
    const made = fakeService('own-udp', {
      type: 'LoadBalancer',
      ports: [{ port: 6969 }],
      selector: { 'statefulset.kubernetes.io/pod-name': target },
    })
    const labels = { 'skep.dev/part': 'own-udp', 'skep.dev/ordinal': String(ordinal) }
    return {
      ...made,
      metadata: { ...made.metadata, name: `hive-udp-${ordinal}`, labels },
      status: { loadBalancer: { ingress: [{ ip: `192.0.2.${ordinal}` }] } },
    }
  }
  const clusterObjects = {
    ...HEALTHY_OBJECTS,
    services: [fakeService('udp'), own(1, 'hive-0'), own(0, 'hive-0')],
  }
  const { stdout } = await runPluginWithFakeKubectl(['status'], { clusterObjects })
  assert.match(
    stdout,
    /one tier per URL; each fails over to another replica\)\n +LoadBalancer +udp:\/\/192.0.2.0:6969\/announce +served by hive-0\n +LoadBalancer +udp:\/\/192.0.2.1:6969\/announce +served by hive-0\n/,
  )
})

test('the transfer command runs in the leader pod and passes --context and --namespace to kubectl', async () => {
  const respondToExec = (fakePod: string, args: readonly string[]): string =>
    `${fakePod}: ${args.slice(0, 2).join(' ')}\n`
  const { stdout, asked } = await runPluginWithFakeKubectl(
    ['transfer', 'hive', 'hive-0', '--context', 'c', '-n', 'n'],
    {
      respondToExec,
    },
  )
  assert.equal(stdout, 'hive-1: transfer hive-0\n')
  assert.ok(
    asked.every((a) => a.startsWith('--namespace n --context c ')),
    asked.join('\n'),
  )
  assert.match(asked.at(-1)!, /exec -n n hive-1 -c tracker -- node \/app\/skep.ts ctl transfer/)
  assert.equal((await runPluginWithFakeKubectl(['transfer'])).code, 64)
})

test('the events command merges Kubernetes and Raft events by time and omits unrelated objects', async () => {
  const respondToExec = (): string =>
    '{"at":"2026-01-01T12:00:00.5Z","kind":"elected","memberName":"hive-1"}\n'
  const { stdout } = await runPluginWithFakeKubectl(['events'], { respondToExec })
  assert.match(
    stdout,
    /^2026-01-01T12:00:00 +hive-1 +elected\n.*TrackerCluster\/hive +Grown +hive-1 joins\n$/s,
  )
  const silent = await runPluginWithFakeKubectl(['events'], {
    respondToExec: () => {
      throw new Error('pod not found')
    },
  })
  assert.equal(silent.code, 1)
  assert.match(silent.stdout, /Grown/)
})

test('the doctor command understands the old JSON keys that a version 0.4.0 replica prints', async () => {
  const respondToExec = (): string => '[{"verdict":"fair","what":"small buffers","mend":"sysctl"}]'
  assert.match(
    (await runPluginWithFakeKubectl(['doctor'], { respondToExec })).stdout,
    /hive-0: small buffers\n {6}-> sysctl/,
  )
})

test('doctor passes for a healthy cluster and includes the findings of each pod', async () => {
  const respondToExec = (fakePod: string): string =>
    JSON.stringify([{ verdict: 'fair', message: `buffers of ${fakePod}`, fix: 'sysctl' }])
  const { code, stdout } = await runPluginWithFakeKubectl(['doctor'], { respondToExec })
  assert.equal(code, 0, stdout)
  assert.match(stdout, /fair {2}hive-0: buffers of hive-0\n {6}-> sysctl/)
  assert.match(stdout, /9 ok, 2 fair, 0 bad/)
  assert.equal(
    (
      await runPluginWithFakeKubectl(['doctor'], {
        respondToExec: () => '[{"verdict":"bad","message":"m","fix":""}]',
      })
    ).code,
    1,
  )
})

const DOCTOR_PROBLEM_CASES: readonly (readonly [string, Partial<ClusterObjects>, RegExp])[] = [
  [
    'the QuorumAtRisk condition is True',
    { cluster: fakeTrackerCluster({ conditions: [fakeCondition('QuorumAtRisk', 'True')] }) },
    /QuorumAtRisk is True/,
  ],
  [
    'the operator has not observed the latest spec',
    { cluster: fakeTrackerCluster({ observedGeneration: 1 }) },
    /not observed the latest spec change/,
  ],
  [
    'a Service hides client IP addresses',
    { services: [fakeService('udp', { externalTrafficPolicy: 'Cluster' })] },
    /does not preserve client IP/,
  ],
  [
    'a LoadBalancer Service has no address',
    { services: [fakeService('udp', { type: 'LoadBalancer' })] },
    /no load balancer address/,
  ],
  [
    'a Service has no ready endpoints',
    { slices: [endpointSlice('udp', false)] },
    /hive-udp has no ready endpoints/,
  ],
  [
    'an image cannot be pulled',
    { pods: [fakePod('hive-0', 'a', { ready: false, state: { waiting: { reason: 'ImagePullBackOff' } } })] },
    /ImagePullBackOff/,
  ],
  [
    'a container restarts often',
    { pods: [fakePod('hive-0', 'a', { restartCount: 9 })] },
    /restarted 9 times/,
  ],
  [
    'a sidecar that does not run',
    { pods: [withUnreadySidecar(fakePod('hive-0', 'a'))] },
    /container multicast is not running, so the replica is excluded from its Services/,
  ],
  [
    'multicast that cannot work',
    { cluster: fakeTrackerCluster({ conditions: [fakeCondition('MulticastReady', 'False')] }) },
    /MulticastReady is False/,
  ],
  ['two replicas share a node', { pods: [fakePod('hive-0', 'a'), fakePod('hive-1', 'a')] }, /share a node/],
  [
    'a volume claim is not bound',
    { claims: [kubeObject('PersistentVolumeClaim', 'data-hive-0', { status: { phase: 'Pending' } })] },
    /data-hive-0 is not bound/,
  ],
  ['the PodDisruptionBudget is missing', { budgets: [] }, /no PodDisruptionBudget/],
  ['the user may not read pods', { pods: null }, /skipped pods: you lack permission/],
]
for (const [name, change, text] of DOCTOR_PROBLEM_CASES)
  test(`doctor detects a problem: ${name}`, () => {
    const found = diagnoseCluster({ ...HEALTHY_OBJECTS, ...change }, NOW_MS).filter(
      (f) => f.verdict !== 'good',
    )
    assert.ok(
      found.some((f) => text.test(f.message)),
      JSON.stringify(found),
    )
  })

test('usage errors exit with 64, and help exits with 0', async () => {
  for (const args of [['nonsense'], ['status', 'a', 'b'], ['status', '--nonsense']])
    assert.equal((await runPluginWithFakeKubectl(args)).code, 64, args.join(' '))
  for (const args of [['--help'], []])
    assert.equal((await runPluginWithFakeKubectl(args)).code, 0, args.join(' '))
})

test('status prints the public URLs from the status, or from the option public-url', async () => {
  const cluster = fakeTrackerCluster({ announceURLs: ['udp://192.0.2.1:30069/announce'] })
  const statusOf = async (cluster: TrackerCluster): Promise<string> =>
    (await runPluginWithFakeKubectl(['status'], { clusterObjects: { ...HEALTHY_OBJECTS, cluster } })).stdout
  assert.match(await statusOf(cluster), /public announce URLs.*\n +udp:\/\/192.0.2.1:30069\/announce/)
  const spec = { options: { 'public-url': 't.example' } }
  assert.match(
    await statusOf({ ...cluster, spec }),
    /public announce URLs.*\n +udp:\/\/t.example:6969\/announce/,
  )
})
