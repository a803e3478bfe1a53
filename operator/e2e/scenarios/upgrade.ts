// Upgrade scenarios, all under client load: from this tree to its next-release build, rollback with Helm,
// and a rollout between two tags of this tree's image. The running version is read from the pod specs, not
// from what the replicas report.

import { setTimeout as sleep } from 'node:timers/promises'
import { NEXT_CLUSTER_VERSION, NEXT_NUMWANT_MAX } from '@skep/tracker/sim/next-version.ts'
import { MAX_CLUSTER_VERSION } from '@skep/tracker/swarm/table/cluster-version.ts'
import type { ExternalClients } from '../clients/external-process.ts'
import {
  CLUSTER_NAME,
  getClusterStatus,
  getLeaderPod,
  measureEvent,
  NAMESPACE,
  RELEASE_NAME,
  type Scenario,
  type ScenarioContext,
  scaledTimeout,
  setSpec,
  unhealthyReason,
  waitFor,
  waitUntilHealthy,
} from './context.ts'
import { CHART_PATH, chartValueFlags } from './lifecycle.ts'

const HELM_TIMEOUT_MS = 180_000
/** Delay before the replicas raise the cluster version, once rollback is no longer wanted. */
const RAISE_VERSION_AFTER = '5s'
const CRD_NAMES = ['trackerclusters', 'torrentpolicies', 'trackerbackups', 'torrents'].map(
  (one) => `${one}.skep.dev`,
)
const CTL_FLAGS = ['--json', '--network-key-file', '/etc/skep-key/network.key']

type Pod = {
  readonly name: string
  readonly uid: string
  readonly image: string
  readonly restarts: number
}

async function listReplicaPods(context: ScenarioContext): Promise<Pod[]> {
  const labels = `skep.dev/cluster=${CLUSTER_NAME},skep.dev/part=replica`
  const pods = await context.target.api.list('pods', NAMESPACE, labels)
  return pods.map(({ metadata, spec, status }) => {
    const [container] = (spec?.containers ?? []) as { image: string }[]
    const states = (status?.containerStatuses ?? []) as { name: string; restartCount: number }[]
    const state = states.find((one) => one.name === 'tracker')
    const { name, uid = '' } = metadata
    return { name, uid, image: container?.image ?? '', restarts: state?.restartCount ?? 0 }
  })
}

/** Returns a check that all replicas run the image with this tag and the cluster is healthy. */
export function checkImage(context: ScenarioContext, tag: string) {
  return async (): Promise<string | undefined> => {
    const image = `${context.target.images.repository}:${tag}`
    const pods = await listReplicaPods(context)
    const other = pods.find((pod) => pod.image !== image)
    const { members = [] } = await getClusterStatus(context)
    return other === undefined
      ? unhealthyReason(context, members.length)
      : `${other.name} runs ${other.image}`
  }
}

/**
 * Triggers a rolling update with `act` and requires the leader to be replaced last. `pendingReason` returns
 * what is still outstanding, or undefined when the update is complete.
 */
export async function checkRollingUpdate(
  context: ScenarioContext,
  what: string,
  act: () => Promise<void>,
  pendingReason: () => Promise<string | undefined>,
): Promise<void> {
  const leader = await getLeaderPod(context)
  const replaced: string[] = []
  let seen = await listReplicaPods(context)
  const follow = async (): Promise<string | undefined> => {
    const now = await listReplicaPods(context)
    const before = (name: string): string | undefined => seen.find((pod) => pod.name === name)?.uid
    for (const { name, uid } of now) if (![undefined, uid].includes(before(name))) replaced.push(name)
    // Remember pods that are briefly absent from the list.
    seen = [...seen.filter((pod) => !now.some(({ name }) => name === pod.name)), ...now]
    return pendingReason()
  }
  await measureEvent(
    context,
    what,
    act,
    () => waitFor(`the end of ${what}`, 240, follow),
    async () => `replaced ${replaced.join(', ')}; the leader was ${leader}`,
  )
  if (replaced.at(-1) !== leader)
    throw new Error(`the leader ${leader} was not replaced last: ${replaced.join(', ')}`)
}

export function rollOutImage(context: ScenarioContext, tag: string, what: string): Promise<void> {
  return checkRollingUpdate(
    context,
    what,
    () => setSpec(context, { image: { tag } }),
    checkImage(context, tag),
  )
}

export const rolloutScenario: Scenario = {
  name: 'rollout',
  what: 'a rollout to another image tag and back replaces the followers first and the leader last',
  isPlanned: true,
  inDefaultTier: false,
  minutes: 6,
  async run(context) {
    const { tag, next } = context.target.images
    if (next === undefined)
      throw new Error('this scenario needs a second image; pass --next-image REPOSITORY:TAG')
    await rollOutImage(context, next, 'rolling upgrade')
    await rollOutImage(context, tag, 'rollback')
  },
}

export async function runHelm(context: ScenarioContext, ...args: string[]): Promise<void> {
  const whole = [...args, '--namespace', NAMESPACE]
  const done = await context.target.helm(whole, { timeoutMs: scaledTimeout(HELM_TIMEOUT_MS) })
  if (done.code !== 0) throw new Error(`helm ${args[0]}: ${done.err.trim() || done.out.trim().slice(-600)}`)
}

/** Installs this tree's chart and image, and waits until clients get responses. */
async function installRelease(context: ScenarioContext): Promise<ExternalClients> {
  if ((await context.target.api.get('trackerclusters', NAMESPACE, CLUSTER_NAME)) !== undefined)
    throw new Error('a TrackerCluster already exists; the upgrade scenarios need a test cluster without one')
  await runHelm(
    context,
    'install',
    RELEASE_NAME,
    CHART_PATH,
    '--create-namespace',
    ...chartValueFlags(context),
  )
  const outside = await context.target.users(NAMESPACE, `${CLUSTER_NAME}-udp`, context.random.below(1 << 30))
  context.externalClients = outside
  await waitUntilHealthy(context, 3, 240)
  await waitFor('the first response', 120, async () => {
    const { responses } = await outside.report()
    return responses === 0 ? 'no replica responds' : undefined
  })
  return outside
}

function helmUpgrade(context: ScenarioContext, tag: string, raiseAfter: string): Promise<void> {
  const more = { 'image.tag': tag, 'cluster.options.raise-cluster-version-after': raiseAfter }
  return runHelm(context, 'upgrade', RELEASE_NAME, CHART_PATH, ...chartValueFlags(context, more))
}

/** Runs a command of `skep ctl` at each replica, and returns the JSON results. */
async function ctlAtEachReplica<T>(context: ScenarioContext, command: string): Promise<T[]> {
  const all: T[] = []
  for (const { name } of await listReplicaPods(context)) {
    const exec = ['-n', NAMESPACE, 'exec', name, '--', 'node', 'skep.ts']
    const done = await context.target.kubectl([...exec, 'ctl', command, ...CTL_FLAGS])
    if (done.code !== 0) throw new Error(`${name}: ${done.err.trim()}`)
    all.push(JSON.parse(done.out))
  }
  return all
}

/** Also checks that the replicas apply the rule of the next cluster version only with that version. */
async function waitForClusterVersion(context: ScenarioContext, wanted: number): Promise<void> {
  await waitFor(`all replicas reach cluster version ${wanted}`, 90, async () => {
    const statuses = await ctlAtEachReplica<{ raft: { clusterVersion: number } }>(context, 'status')
    const all = statuses.map(({ raft }) => raft.clusterVersion)
    return all.every((one) => one === wanted) ? undefined : `cluster versions: ${all.join(', ')}`
  })
  for (const { numwantMax } of await ctlAtEachReplica<{ numwantMax: number }>(context, 'settings'))
    if ((numwantMax === NEXT_NUMWANT_MAX) !== (wanted === NEXT_CLUSTER_VERSION))
      throw new Error(`numwantMax is ${numwantMax} at cluster version ${wanted}`)
}

/**
 * Attempts a rollback after the cluster version was raised. The first downgraded replica must fail to start
 * while the others keep serving, and restoring the new tag must recover the cluster.
 */
async function attemptLateRollback(context: ScenarioContext, older: string, tag: string): Promise<void> {
  let refused: Pod | undefined
  await measureEvent(
    context,
    `a late rollback to ${older} fails, and ${tag} is restored`,
    async () => {
      await setSpec(context, { image: { tag: older } })
      await waitFor(`a replica of ${older} refuses to start`, 120, async () => {
        refused = (await listReplicaPods(context)).find(
          ({ image, restarts }) => image.endsWith(`:${older}`) && restarts > 0,
        )
        return refused === undefined ? 'no container has exited yet' : undefined
      })
      const others = (await listReplicaPods(context)).filter(({ name }) => name !== refused!.name)
      const more = others.filter(({ image }) => !image.endsWith(`:${tag}`))
      if (others.length !== 2 || more.length > 0)
        throw new Error(
          `${refused!.name} failed to start, but the rollout continued: ${JSON.stringify(more)}`,
        )
      await setSpec(context, { image: { tag } })
    },
    () => waitFor(`all replicas at ${tag}`, 240, checkImage(context, tag)),
    async () => `${refused!.name} refused to start`,
  )
}

/** Installs this tree, runs `go`, and waits for the cluster version to be raised. */
async function runUpgrade(
  context: ScenarioContext,
  go: (tag: string, older: string) => Promise<void>,
): Promise<void> {
  const { tag, nextRelease } = context.target.images
  await installRelease(context)
  // Accumulate some data before the upgrade.
  await sleep(3000)
  await go(nextRelease!, tag)
  await measureEvent(
    context,
    'the cluster version rises',
    async () => {},
    () => waitForClusterVersion(context, NEXT_CLUSTER_VERSION),
  )
}

async function uninstallRelease(context: ScenarioContext): Promise<void> {
  context.externalClients?.stop()
  context.externalClients = undefined
  await runHelm(context, 'uninstall', RELEASE_NAME, '--wait', '--timeout', '150s')
  // Delete the CRDs only on the test cluster. On another cluster, other releases may use them.
  if (context.target.lab === undefined) return
  const done = await context.target.kubectl(['delete', 'crd', '--ignore-not-found', ...CRD_NAMES])
  if (done.code !== 0) throw new Error(done.err.trim())
}

export const upgradeScenario: Scenario = {
  name: 'upgrade',
  what: 'helm upgrade moves a cluster to a release with a higher cluster version',
  inDefaultTier: true,
  installsOwnCluster: true,
  minutes: 8,
  run: (context) =>
    runUpgrade(context, (tag, older) =>
      checkRollingUpdate(
        context,
        `helm upgrade from ${older} to ${tag}`,
        () => helmUpgrade(context, tag, RAISE_VERSION_AFTER),
        checkImage(context, tag),
      ),
    ),
  end: uninstallRelease,
}

export const rollbackScenario: Scenario = {
  name: 'rollback',
  what: 'an upgrade is rolled back with Helm and repeated; after the cluster version rises, a rollback is refused',
  inDefaultTier: false,
  installsOwnCluster: true,
  minutes: 12,
  async run(context) {
    await runUpgrade(context, async (tag, older) => {
      const keeping = `helm upgrade from ${older} to ${tag}`
      await checkRollingUpdate(
        context,
        keeping,
        () => helmUpgrade(context, tag, 'never'),
        checkImage(context, tag),
      )
      await waitForClusterVersion(context, MAX_CLUSTER_VERSION)
      const back = `helm rollback to ${older}`
      await checkRollingUpdate(
        context,
        back,
        () => runHelm(context, 'rollback', RELEASE_NAME, '1'),
        checkImage(context, older),
      )
      await checkRollingUpdate(
        context,
        `second upgrade to ${tag}`,
        () => helmUpgrade(context, tag, RAISE_VERSION_AFTER),
        checkImage(context, tag),
      )
    })
    const { tag, nextRelease } = context.target.images
    await attemptLateRollback(context, tag, nextRelease!)
  },
  end: uninstallRelease,
}
