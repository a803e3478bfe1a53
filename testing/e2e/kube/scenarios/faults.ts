// Fault scenarios on Kubernetes: lost networks, disks and operator, plus network key rotation.
// Clients keep announcing throughout, and no acknowledged announce may be lost. Every fault is undone before
// its scenario ends.

import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { startUdpProbe } from '../clients/udp-probe.ts'
import {
  CLUSTER_NAME,
  getClusterStatus,
  getLeaderPod,
  getPodNode,
  measureEvent,
  NAMESPACE,
  pickFollowerPod,
  type Scenario,
  type ScenarioContext,
  unhealthyReason,
  waitFor,
  waitUntilHealthy,
} from './context.ts'
import { rollOutImage } from './upgrade.ts'

export async function checkNodeReadiness(
  context: ScenarioContext,
  node: string,
  wanted: boolean,
): Promise<string | undefined> {
  const found = await context.target.api.get('nodes', '', node)
  const ready = found?.status?.conditions?.find((one) => one.type === 'Ready')?.status === 'True'
  return ready === wanted ? undefined : `${node} is ${ready ? 'ready' : 'not ready'}`
}

/** How long the partitioned leader is observed after the cut. */
const PARTITION_OBSERVATION_MS = 12_500

/** Partitions the leader's node. The leader must stop responding, and another replica must be elected. */
export async function partitionLeader(context: ScenarioContext): Promise<void> {
  const lab = context.target.lab!
  const leader = await getLeaderPod(context)
  const node = await getPodNode(context, leader)
  const pod = await context.target.api.get('pods', NAMESPACE, leader)
  const address = String(pod?.status?.podIP)
  // The probe runs on the leader's own node, so the partition does not affect it.
  const stopProbe = await startUdpProbe(lab.on(node), lab.env, address, 'scrape')
  let times: number[] = []
  let cutAt = 0
  await measureEvent(
    context,
    `partition of the leader's node (${node})`,
    async () => {
      await lab.changeNodeState('cut', node)
      cutAt = Date.now()
    },
    async () => {
      await waitFor('another leader is elected', 60, async () => {
        const status = await getClusterStatus(context)
        return status.leader !== undefined && status.leader !== leader
          ? undefined
          : `${status.leader} is still the leader`
      })
      await waitFor(`${node} not ready`, 60, () => checkNodeReadiness(context, node, false))
      await sleep(Math.max(0, cutAt + PARTITION_OBSERVATION_MS - Date.now()))
      times = await stopProbe()
    },
  ).finally(() => lab.changeNodeState('heal', node))
  // A lease lasts at most 0.9 x 19 ticks of 100 ms. Allow some more for responses that were already
  // prepared.
  const late = times.filter((at) => at > cutAt + 2500)
  if (late.length > 0)
    throw new Error(
      `the partitioned leader sent ${late.length} responses too late, the last ${late.at(-1)! - cutAt} ms after the partition`,
    )
  context.print(
    `  the partitioned leader sent its last response ${Math.max(...times) - cutAt} ms after the partition`,
  )
  await measureEvent(
    context,
    `${node} is back`,
    async () => {},
    () => waitUntilHealthy(context, 3, 150),
  )
}

export const volumeLossScenario: Scenario = {
  name: 'disk',
  what: 'a replica loses its volume and rejoins as a new member',
  minutes: 4,
  async run(context) {
    const pod = await pickFollowerPod(context)
    const before = await getClusterStatus(context)
    const idBefore = before.members?.find((one) => one.name === pod)?.id
    const claim = `data-${pod}`
    await measureEvent(
      context,
      `disk of ${pod} lost`,
      async () => {
        const found = await context.target.api.get('persistentvolumeclaims', NAMESPACE, claim)
        const volume = found?.spec?.volumeName
        await context.target.api.remove('persistentvolumeclaims', NAMESPACE, claim)
        await context.target.api.remove('pods', NAMESPACE, pod, true)
        if (context.target.lab !== undefined && typeof volume === 'string')
          rmSync(join(context.target.lab.state, 'volumes', volume), { recursive: true, force: true })
      },
      () =>
        waitFor(`${pod} is a new member`, 180, async () => {
          const status = await getClusterStatus(context)
          const id = status.members?.find((one) => one.name === pod)?.id
          if (id === undefined || id === idBefore) return `${pod} is member ${id}, as before`
          return unhealthyReason(context, 3)
        }),
    )
    if ((await getClusterStatus(context)).clusterID !== before.clusterID)
      throw new Error('the cluster ID has changed')
  },
}

/** Deletes all operator pods without a grace period, after a random delay of 0.3 to 6.3 seconds. */
async function killOperator(context: ScenarioContext): Promise<void> {
  const waitMs = 300 + context.random.below(6000)
  await sleep(waitMs)
  const found = await context.target.api.list('pods', NAMESPACE, 'app.kubernetes.io/name=skep-operator')
  await Promise.all(
    found.map(({ metadata }) => context.target.api.remove('pods', NAMESPACE, metadata.name, true)),
  )
  const { lastStep } = await getClusterStatus(context)
  context.print(
    `  operator killed ${waitMs} ms after it began, after its step ${lastStep?.kind} (${lastStep?.reason})`,
  )
}

export const operatorFailureScenario: Scenario = {
  name: 'operator',
  what: 'a rollout to another image tag replaces the leader last, although the operator is killed',
  minutes: 6,
  async run(context) {
    const { next } = context.target.images
    if (next === undefined)
      throw new Error('this scenario needs a second image; pass --next-image REPOSITORY:TAG')
    const killing = sleep(500).then(() => killOperator(context))
    await rollOutImage(context, next, 'rolling upgrade, operator killed')
    await killing
  },
}

export const keyRotationScenario: Scenario = {
  name: 'key',
  what: 'the network key is rotated, and both keys are valid during the rotation',
  minutes: 8,
  async run(context) {
    const rotation = `e2e-${context.random.below(1 << 30)}`
    const secret = async (): Promise<string> => {
      const found = (await context.target.api.get('secrets', NAMESPACE, `${CLUSTER_NAME}-network-key`)) as
        | { data?: Record<string, string> }
        | undefined
      return JSON.stringify(found?.data ?? {})
    }
    const before = await secret()
    await measureEvent(
      context,
      'network key rotated',
      () =>
        context.target.api.patch('trackerclusters', NAMESPACE, CLUSTER_NAME, {
          metadata: { annotations: { 'skep.dev/rotate-key': rotation } },
        }),
      () =>
        waitFor('the rotation completes', 420, async () => {
          const { networkKey } = await getClusterStatus(context)
          if (networkKey?.rotation !== rotation || networkKey.phase !== 'Done')
            return `rotation ${networkKey?.rotation} is in phase ${networkKey?.phase}`
          return unhealthyReason(context, 3)
        }),
    )
    if ((await secret()) === before) throw new Error('the key is still the same')
  },
}
