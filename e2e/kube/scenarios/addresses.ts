// Scenario for per-replica Services. A UDP client that knows only one replica's address, like a client with
// an old DNS result, must get responses again after that replica's node loses power. The client runs outside
// the cluster and reaches the Service's cluster IP through the gateway. That IP stands for a load balancer
// address, which also outlives nodes. The outage duration is reported but not asserted.

import { setTimeout as sleep } from 'node:timers/promises'
import { startUdpProbe } from '../clients/udp-probe.ts'
import type { Lab } from '../cluster/lab.ts'
import {
  CLUSTER,
  leaderOf,
  measureEvent,
  NAMESPACE,
  nodeOf,
  type Scenario,
  type ScenarioContext,
  setSpec,
  waitFor,
  waitUntilHealthy,
} from './context.ts'
import { nodeReady } from './faults.ts'

/**
 * `stop` returns the longest gap between responses. It rejects if the client got no responses, or none near
 * the end.
 */
type PinnedClient = { stop(): Promise<number> }

/** Starts a client that announces only to `address`. */
async function startPinnedClient(lab: Lab, address: string): Promise<PinnedClient> {
  const stopProbe = await startUdpProbe(lab.outside, lab.env, address, 'announce')
  return {
    async stop() {
      const times = await stopProbe()
      const ageMs = Date.now() - times.at(-1)!
      if (ageMs > MAX_RESPONSE_AGE_MS) throw new Error(`the last response from ${address} is ${ageMs} ms old`)
      return Math.max(0, ...times.slice(1).map((at, i) => at - times[i]!))
    },
  }
}

/** Maximum age of the last response when the client stops. The client announces every 200 ms. */
const MAX_RESPONSE_AGE_MS = 2000
const SETTLE_MS = 4000

type ServiceSpec = { readonly clusterIP: string; readonly selector: Readonly<Record<string, string>> }

async function ownService(world: ScenarioContext, ordinal: string): Promise<ServiceSpec> {
  const name = `${CLUSTER}-udp-${ordinal}`
  const found = await world.target.api.get('services', NAMESPACE, name)
  if (found === undefined) throw new Error(`there is no Service ${name}`)
  return found.spec as unknown as ServiceSpec
}

const checkServiceTarget = async (
  world: ScenarioContext,
  ordinal: string,
  expectOwnPod: boolean,
): Promise<string | undefined> => {
  const target = (await ownService(world, ordinal)).selector['statefulset.kubernetes.io/pod-name']
  return (target === `${CLUSTER}-${ordinal}`) === expectOwnPod
    ? undefined
    : `${CLUSTER}-udp-${ordinal} leads to ${target}`
}

/**
 * Powers off a replica's node. Its Service must fail over to another replica, and switch back when the node
 * returns.
 */
async function powerOffReplica(world: ScenarioContext, pod: string): Promise<void> {
  const lab = world.target.lab!
  const ordinal = pod.slice(CLUSTER.length + 1)
  const node = await nodeOf(world, pod)
  const { clusterIP } = await ownService(world, ordinal)
  const away = await startPinnedClient(lab, clusterIP)
  await sleep(SETTLE_MS)
  let silence = ''
  const finish = async (client: PinnedClient): Promise<void> => {
    // A Service change takes a moment to reach every node.
    await sleep(SETTLE_MS)
    const silenceMs = await client.stop()
    silence = `a UDP client that knows only ${pod}'s address: silence ${silenceMs} ms, then answered again`
  }
  const begin = performance.now()
  let noticed = ''
  await measureEvent(
    world,
    `power cut, the leader ${pod} with its own address`,
    () => lab.act('kill', node),
    async () => {
      await waitFor('another replica in its place', 60, () => checkServiceTarget(world, ordinal, false))
      noticed = `turned after ${((performance.now() - begin) / 1000).toFixed(1)} s`
      await waitFor(`${node} not ready`, 60, () => nodeReady(world, node, false))
      await finish(away)
    },
    async () => `${noticed}; ${silence}`,
  ).finally(() => lab.act('start', node))
  const back = await startPinnedClient(lab, clusterIP)
  await measureEvent(
    world,
    `${node} is back, the address leads home`,
    async () => {},
    async () => {
      await waitFor(`${node} ready`, 60, () => nodeReady(world, node, true))
      await waitFor('the address at home', 120, () => checkServiceTarget(world, ordinal, true))
      await waitUntilHealthy(world, 3, 120)
      await finish(back)
    },
    async () => silence,
  )
}

export const addresses: Scenario = {
  name: 'addresses',
  what: "each replica has its own address; the leader's node loses its power, and another one answers there",
  usual: false,
  lab: true,
  minutes: 8,
  async run(world) {
    await setSpec(world, { services: { perReplica: { enabled: true } } })
    await waitFor('a Service for each replica, at home', 30, async () => {
      for (const ordinal of ['0', '1', '2']) {
        const away = await checkServiceTarget(world, ordinal, true)
        if (away !== undefined) return away
      }
      return undefined
    })
    await powerOffReplica(world, await leaderOf(world))
    await setSpec(world, { services: { perReplica: { enabled: false } } })
    await waitFor('their Services gone', 60, async () => {
      const left = await world.target.api.list('services', NAMESPACE, 'skep.dev/part=own-udp')
      return left.length === 0 ? undefined : `${left.length} are left`
    })
  },
}
