// Helm lifecycle scenarios: `helm test`, the k6 Job, and an uninstall that leaves nothing behind. They need
// the cluster from the `create` scenario.

import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { runProgram } from '@skep/testing/harness/processes.ts'
import { fetchK6, findK6 } from '@skep/testing/tools/k6.ts'
import { packProgram } from '../lab/servers.ts'
import {
  CLUSTER_NAME,
  NAMESPACE,
  RELEASE_NAME,
  type Scenario,
  type ScenarioContext,
  scaledTimeout,
  waitFor,
} from './context.ts'
import { CHART_PATH } from './lifecycle.ts'
import { runHelm } from './upgrade.ts'

export async function runOrThrow(
  what: string,
  pending: Promise<{ code: number; out: string; err: string }>,
): Promise<string> {
  const done = await pending
  if (done.code !== 0) throw new Error(`${what}: ${done.err.trim()}\n${done.out.trim().slice(-2000)}`)
  return done.out
}

export const helmTestScenario: Scenario = {
  name: 'test',
  what: 'helm test announces over UDP and HTTP from inside the cluster',
  minutes: 4,
  async run(context) {
    const args = ['test', RELEASE_NAME, '--namespace', NAMESPACE, '--timeout', '180s']
    const out = await runOrThrow(
      'helm test',
      context.target.helm(args, { timeoutMs: scaledTimeout(200_000) }),
    )
    if (!/Phase:\s+Succeeded/.test(out)) throw new Error(`helm test did not succeed: ${out.slice(-500)}`)
  },
}

export const K6_IMAGE = 'localhost/k6:1'

export async function loadK6Image(context: ScenarioContext): Promise<void> {
  const missing = findK6() === undefined ? fetchK6() : undefined
  if (missing !== undefined) throw new Error(missing)
  const { lab } = context.target
  const program = await runOrThrow('k6', runProgram(['sh', '-c', `command -v ${findK6()}`]))
  const archive = join(lab!.state, 'k6.tar')
  await packProgram(archive, K6_IMAGE, program.trim())
  await lab!.changeNodeState('load', archive)
  rmSync(archive)
}

export const k6Scenario: Scenario = {
  name: 'k6',
  what: "the chart's k6 Job passes its thresholds",
  needsTestCluster: true,
  minutes: 5,
  async run(context) {
    await loadK6Image(context)
    const values = `tests.k6.enabled=true,tests.k6.image=${K6_IMAGE},tests.k6.seconds=10,tests.k6.rate=500`
    await runHelm(context, 'upgrade', RELEASE_NAME, CHART_PATH, '--reuse-values', '--set', values)
    await helmTestScenario.run(context).finally(async () => {
      const logs = ['-n', NAMESPACE, 'logs', `job/${CLUSTER_NAME}-k6`, '-c', 'k6']
      for (const line of (await context.target.kubectl(logs)).out.split('\n'))
        if (/tracker_(answered|loss|violations|announce_p99)\./.test(line)) context.print(`  ${line.trim()}`)
    })
  },
  async end({ target }) {
    await target.kubectl(['-n', NAMESPACE, 'delete', 'job', `${CLUSTER_NAME}-k6`, '--ignore-not-found'])
  },
}

/** The namespaced resource types that a release can create. */
const RELEASE_RESOURCE_TYPES = [
  'pods',
  'services',
  'statefulsets',
  'deployments',
  'configmaps',
  'secrets',
  'serviceaccounts',
  'persistentvolumeclaims',
  'poddisruptionbudgets',
  'jobs',
  'cronjobs',
  'trackerclusters',
]
/** Objects that Kubernetes itself creates in every namespace. */
const BUILT_IN_OBJECTS = new Set(['configmaps/kube-root-ca.crt', 'serviceaccounts/default'])

export const uninstallScenario: Scenario = {
  name: 'uninstall',
  what: 'helm uninstall leaves nothing behind except the CRDs, which Helm never deletes',
  minutes: 4,
  async run(context) {
    context.externalClients?.stop()
    context.externalClients = undefined
    const args = ['uninstall', RELEASE_NAME, '--namespace', NAMESPACE, '--wait', '--timeout', '150s']
    await runOrThrow('helm uninstall', context.target.helm(args, { timeoutMs: 180_000 }))
    await waitFor('all objects are deleted', 60, async () => {
      const left: string[] = []
      for (const plural of RELEASE_RESOURCE_TYPES)
        for (const { metadata } of await context.target.api.list(plural, NAMESPACE))
          if (!BUILT_IN_OBJECTS.has(`${plural}/${metadata.name}`)) left.push(`${plural}/${metadata.name}`)
      return left.length === 0 ? undefined : `still there: ${left.join(', ')}`
    })
    const wide = await context.target.kubectl(['get', 'clusterroles,clusterrolebindings', '-o', 'name'])
    const left = wide.out.split('\n').filter((name) => name.includes('skep'))
    if (left.length > 0) throw new Error(`still there: ${left.join(', ')}`)
  },
}
