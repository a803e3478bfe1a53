// Lifecycle scenarios: install and manual scaling. Durations are reported but not asserted.

import { setTimeout as sleep } from 'node:timers/promises'
import {
  CLUSTER_NAME,
  formatEventTimings,
  measureEvent,
  NAMESPACE,
  RELEASE_NAME,
  type Scenario,
  type ScenarioContext,
  setSpec,
  unhealthyReason,
  waitFor,
  waitUntilHealthy,
} from './context.ts'

/** Node ports, within the API server's default range. */
const UDP_PORT = 30_969
export const HTTP_PORT = 30_868

export const CHART_PATH = new URL('../../../../charts/skep', import.meta.url).pathname

/** Returns the chart values for the tests as `--set` arguments. */
export function chartValueFlags(
  context: ScenarioContext,
  more: Readonly<Record<string, string>> = {},
): string[] {
  const { repository, tag } = context.target.images
  const all: Record<string, string> = {
    'image.repository': repository,
    'image.tag': tag,
    'image.pullPolicy': context.target.lab === undefined ? 'IfNotPresent' : 'Never',
    'cluster.name': CLUSTER_NAME,
    'cluster.replicas': '3',
    'cluster.allowPrivate': 'on',
    'cluster.services.udp.type': 'NodePort',
    'cluster.services.udp.nodePort': String(UDP_PORT),
    'cluster.services.http.type': 'NodePort',
    'cluster.services.http.nodePort': String(HTTP_PORT),
    'cluster.storage.size': '256Mi',
    'cluster.storage.retention': 'Delete',
    'cluster.memory': '128Mi',
    // Without a CPU request, a pod gets almost no CPU time on a busy node.
    'cluster.resources.requests.cpu': '200m',
    // Every pod replacement waits for both periods. They can be short, because the test's balancer polls
    // endpoints four times per second.
    'cluster.pod.drainSeconds': '2',
    'cluster.rollout.settleSeconds': '1',
    ...more,
  }
  return Object.entries(all).flatMap(([name, value]) => ['--set', `${name}=${value}`])
}

export const SHARED_CLUSTER_VALUES = {
  // Browsers may send a token only over TLS. Other clients keep using plain connections.
  'cluster.tls.mode': 'optional',
  'cluster.services.udp.extraPorts': '{1337}',
  'cluster.services.http.extraPorts': '{80}',
}

export const createScenario: Scenario = {
  name: 'create',
  what: 'helm install: time to the first response and to Ready with 3 replicas',
  minutes: 4,
  async run(context) {
    const { target } = context
    const begin = performance.now()
    if ((await target.api.get('trackerclusters', NAMESPACE, CLUSTER_NAME)) !== undefined) {
      // Reuse the cluster that an earlier run left behind.
      await setSpec(context, { replicas: 3, image: { tag: target.images.tag }, autoscaling: null })
      context.externalClients = await target.users(
        NAMESPACE,
        `${CLUSTER_NAME}-udp`,
        context.random.below(1 << 30),
      )
      await waitUntilHealthy(context, 3, 150)
      return
    }
    const all = chartValueFlags(context, SHARED_CLUSTER_VALUES)
    const args = ['install', RELEASE_NAME, CHART_PATH, '--namespace', NAMESPACE, '--create-namespace', ...all]
    const done = await target.helm(args)
    if (done.code !== 0) throw new Error(`helm install: ${done.err.trim()}`)
    context.externalClients = await target.users(
      NAMESPACE,
      `${CLUSTER_NAME}-udp`,
      context.random.below(1 << 30),
    )
    let first = 0
    await waitFor('the first response', 120, async () => {
      const { responses } = await context.externalClients!.report()
      if (responses === 0) return (await unhealthyReason(context, 3)) ?? 'no replica responds'
      first ||= performance.now() - begin
      return undefined
    })
    await waitUntilHealthy(context, 3, 150)
    const durationMs = performance.now() - begin
    const row = {
      scenario: 'create',
      event: 'helm install',
      durationMs,
      longestGapMs: 0,
      maxLatencyMs: 0,
      unanswered: 0,
      note: `first response after ${(first / 1000).toFixed(1)} s, Ready with 3 replicas after ${(durationMs / 1000).toFixed(1)} s`,
    }
    context.rows.push(row)
    context.print(formatEventTimings(row))
    // Let the clients build up some swarms before the first fault.
    await sleep(3000)
    const report = await context.externalClients.check()
    if (report.faultCount > 0) throw new Error(report.faults.join('; '))
  },
}

async function scaleTo(context: ScenarioContext, from: number, to: number): Promise<void> {
  await measureEvent(
    context,
    `${from} -> ${to}`,
    async () => {
      const done = await context.target.kubectl([
        '-n',
        NAMESPACE,
        'scale',
        `tc/${CLUSTER_NAME}`,
        `--replicas=${to}`,
      ])
      if (done.code !== 0) throw new Error(done.err.trim())
    },
    () => waitUntilHealthy(context, to, 180),
  )
}

export const scaleScenario: Scenario = {
  name: 'scale',
  what: 'kubectl scale: scaling to 1, 5 and 3 replicas raises no alarm while users announce',
  isPlanned: true,
  minutes: 8,
  async run(context) {
    await scaleTo(context, 3, 1)
    const claims = await context.target.api.list(
      'persistentvolumeclaims',
      NAMESPACE,
      `skep.dev/cluster=${CLUSTER_NAME}`,
    )
    const left = claims.filter(
      ({ metadata }) => /-[12]$/.test(metadata.name) && metadata.deletionTimestamp === undefined,
    )
    if (left.length > 0)
      throw new Error(`the volumes of removed replicas were not deleted: ${left.map((c) => c.metadata.name)}`)
    await scaleTo(context, 1, 5)
    await scaleTo(context, 5, 3)
  },
}
