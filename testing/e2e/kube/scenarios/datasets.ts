// Scenarios for the Torrent resource. Each installs its own release. They apply the manifests of
// docs/kubernetes/datasets.md, with the origin, image and host directory of the test cluster.

import assert from 'node:assert/strict'
import { createHash, hash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { TorrentStatus } from '@skep/operator/api/types.ts'
import { type Scenario, type ScenarioContext, scaledTimeout, waitFor } from './context.ts'
import { deleteNamespaces, Release } from './helm.ts'
import { CHART_PATH } from './lifecycle.ts'

const NAMESPACE = 'skep-datasets'
/** The nodes of the test cluster share all directories except /run. */
const HOST_PATH = '/run/skep'
const ORIGIN_HOST = `origin.${NAMESPACE}.svc:8080`
const TEAM_NAMESPACE = 'skep-e2e-team'
const [MODEL_BYTES, CONFIG_BYTES] = [8 << 20, 1000]

/**
 * Serves pseudorandom bytes that depend on the path, and logs each response. `/private/` needs a token, and
 * its first response stalls.
 */
const ORIGIN_SCRIPT = `
let hasStalled = false
process.on('SIGTERM', () => process.exit())
http.createServer(({ url, headers }, response) => {
  const outputLength = url.endsWith('.json') ? ${CONFIG_BYTES} : ${MODEL_BYTES}
  const etag = JSON.stringify(url)
  if (url.startsWith('/private/') && headers.authorization !== 'Bearer sesame') return response.writeHead(401).end()
  if (headers['if-none-match'] === etag) return response.writeHead(304).end()
  console.log(url)
  response.writeHead(200, { etag, 'content-length': outputLength })
  if (url.startsWith('/private/') && !hasStalled) return void (hasStalled = response.write('x') || true)
  response.end(crypto.createHash('shake256', { outputLength }).update(url).digest())
}).listen(8080)`

/** Returns the SHA-256 digest of what the origin serves at a path. */
const digestOf = (path: string, outputLength: number): string =>
  hash('sha256', createHash('shake256', { outputLength }).update(path).digest())

const MODEL_DIGEST = digestOf('/model.safetensors', MODEL_BYTES)

const releaseOf = (context: ScenarioContext): Release => new Release(context, 4, NAMESPACE)

const kubectl = async (context: ScenarioContext, command: string, input = ''): Promise<string> =>
  (await releaseOf(context).kubectl(command.split(' '), input)).trim()

const imageOf = ({ target: { images } }: ScenarioContext): string => `${images.repository}:${images.tag}`

/** Returns the documented manifest of a kind, adapted to the test cluster. */
function documentedManifest(context: ScenarioContext, kind: string): string {
  const page = readFileSync(join(CHART_PATH, '../../docs/kubernetes/datasets.md'), 'utf8')
  return [...page.matchAll(/```yaml\n(.*?)```/gs)]
    .find(([, text]) => text!.includes(`kind: ${kind}\n`))![1]!
    .replaceAll('https://origin.example', `http://${ORIGIN_HOST}`)
    .replaceAll('REGISTRY/skep:VERSION', imageOf(context))
    .replace('/var/lib/skep/datasets/skep', `${HOST_PATH}/datasets/${NAMESPACE}`)
}

async function startOrigin(context: ScenarioContext): Promise<void> {
  const metadata = { name: 'origin', labels: { app: 'origin' } }
  const container = {
    name: 'origin',
    image: imageOf(context),
    command: ['node', '-e', ORIGIN_SCRIPT],
    resources: { requests: { cpu: '100m' } },
    readinessProbe: { tcpSocket: { port: 8080 }, periodSeconds: 1 },
  }
  const items = [
    { apiVersion: 'v1', kind: 'Pod', metadata, spec: { containers: [container] } },
    {
      apiVersion: 'v1',
      kind: 'Service',
      metadata,
      spec: { selector: metadata.labels, ports: [{ port: 8080 }] },
    },
  ]
  await kubectl(context, 'apply -f -', JSON.stringify({ apiVersion: 'v1', kind: 'List', items }))
}

const waitUntilReady = (context: ScenarioContext, object: string): Promise<string> =>
  kubectl(context, `wait --for=condition=Ready ${object} --timeout=${scaledTimeout(90)}s`)

const statusOf = async (
  context: ScenarioContext,
  name: string,
  namespace = NAMESPACE,
): Promise<TorrentStatus> =>
  ((await context.target.api.get('torrents', namespace, name))?.status ?? {}) as object

const waitForStatus = (
  context: ScenarioContext,
  name: string,
  namespace: string,
  isDone: (status: TorrentStatus) => boolean,
): Promise<void> =>
  waitFor(`the status of ${name}`, 120, async () => {
    const status = await statusOf(context, name, namespace)
    return isDone(status) ? undefined : JSON.stringify(status)
  })

const startReader = (context: ScenarioContext, node: string): Promise<string> =>
  kubectl(
    context,
    'apply -f -',
    documentedManifest(context, 'Pod')
      .replace('name: reader', `name: reader-${node}\n  labels: {app: reader}`)
      .replace('pool: gpu', `pool: gpu\n    kubernetes.io/hostname: ${node}`),
  )

const waitForReader = (context: ScenarioContext, node: string): Promise<void> =>
  waitFor(`the pod on ${node} reads the model`, 90, async () => {
    const phase = (await context.target.api.get('pods', NAMESPACE, `reader-${node}`))?.status?.phase
    if (phase !== 'Succeeded') return `the pod is ${phase}`
    assert.equal(await kubectl(context, `logs reader-${node} -c main`), MODEL_DIGEST)
    context.print(`  the pod on ${node} read ${MODEL_DIGEST}`)
    return undefined
  })

/** Evaluates a JavaScript expression in each agent's pod. */
async function evaluateInAgents(context: ScenarioContext, expression: string): Promise<string[]> {
  const pods = await context.target.api.list('pods', NAMESPACE, 'skep.dev/part=agent')
  return await Promise.all(
    pods.map(({ metadata }) => kubectl(context, `exec ${metadata.name} -c agent -- node -p ${expression}`)),
  )
}

const printTorrents = async (context: ScenarioContext): Promise<void> =>
  context.print((await kubectl(context, 'get torrents -A')).replaceAll(/^/gm, '  '))

async function cleanUp(context: ScenarioContext): Promise<void> {
  for (const namespace of [NAMESPACE, TEAM_NAMESPACE])
    await kubectl(context, `delete torrents,torrentpolicies --all -n ${namespace}`)
  await deleteNamespaces(context, [NAMESPACE, TEAM_NAMESPACE])
  await kubectl(context, `wait --for=delete namespace/${NAMESPACE} --timeout=${scaledTimeout(90)}s`)
}

/** Powers node3 off and deletes it from the cluster while `run` runs. It then registers as a new node. */
async function withoutThirdNode<T>(context: ScenarioContext, run: () => Promise<T>): Promise<T> {
  const { lab } = context.target
  await lab!.changeNodeState('kill', 'node3')
  try {
    await kubectl(context, 'delete node node3')
    await kubectl(context, 'delete pods -n kube-system --force --field-selector spec.nodeName=node3')
    return await run()
  } finally {
    await lab!.changeNodeState('start', 'node3')
    await kubectl(context, `wait --for=create node/node3 --timeout=${scaledTimeout(60)}s`)
  }
}

/** Follows the page from the installation to a pod that reads the files on each of two nodes. */
async function distributeFirstVersion(context: ScenarioContext): Promise<TorrentStatus> {
  await kubectl(context, 'label nodes node1 node2 pool=gpu --overwrite')
  const release = releaseOf(context)
  await release.install({ 'agents.hostPath': HOST_PATH, 'agents.internalOrigins[0]': ORIGIN_HOST })
  await kubectl(context, `label namespace ${NAMESPACE} pod-security.kubernetes.io/enforce=privileged`)
  await startOrigin(context)
  await release.upgrade('agents.mode=DaemonSet', [])
  await waitUntilReady(context, 'pod/origin')
  // This reader starts before the files exist, so it has to wait for them.
  await startReader(context, 'node1')
  await kubectl(context, 'apply -f -', documentedManifest(context, 'Torrent'))
  await waitUntilReady(context, 'torrent/model')
  await printTorrents(context)
  await startReader(context, 'node2')
  for (const node of ['node1', 'node2']) await waitForReader(context, node)
  return await statusOf(context, 'model')
}

export const datasetScenario: Scenario = {
  name: 'dataset',
  what: 'the documented Torrent reaches every node, a new node and a new version, and is deleted',
  inDefaultTier: false,
  installsOwnCluster: true,
  needsTestCluster: true,
  minutes: 8,
  async run(context) {
    const first = await withoutThirdNode(context, () => distributeFirstVersion(context))
    assert.partialDeepStrictEqual(first, { readyNodes: 2, originBytes: MODEL_BYTES + CONFIG_BYTES })

    context.print('  node3 joins the cluster')
    await kubectl(context, 'label nodes node3 pool=gpu')
    await waitForStatus(context, 'model', NAMESPACE, ({ readyNodes }) => readyNodes === 3)
    await startReader(context, 'node3')
    await waitForReader(context, 'node3')

    context.print('  config.json changes')
    const manifest = documentedManifest(context, 'Torrent').replace('/config.json', '/v2/config.json')
    await kubectl(context, 'apply -f -', manifest)
    await waitUntilReady(context, 'torrent/model')
    await printTorrents(context)
    const second = await statusOf(context, 'model')
    assert.partialDeepStrictEqual(second, { readyNodes: 3, originBytes: CONFIG_BYTES })
    const digests = `fs.globSync('/data/datasets/*/model/current/*').sort().map((file)=>crypto.hash('sha256',fs.readFileSync(file))).join()`
    const expected = [digestOf('/v2/config.json', CONFIG_BYTES), MODEL_DIGEST].join()
    assert.deepEqual(await evaluateInAgents(context, digests), [expected, expected, expected])
    assert.deepEqual((await kubectl(context, 'logs origin')).split('\n'), [
      '/model.safetensors',
      '/config.json',
      '/v2/config.json',
    ])
    const list = `fs.globSync('/data/datasets/*/*/*').map((file)=>path.basename(file)).sort().join()`
    const versions = [first.infoHash, second.infoHash, 'current'].sort().join()
    assert.deepEqual(await evaluateInAgents(context, list), [versions, versions, versions])

    await kubectl(context, 'delete torrent model')
    assert.deepEqual(await evaluateInAgents(context, list), ['', '', ''])
    context.print('  the origin sent each file once, and the deletion removed both versions from all nodes')
  },
  async end(context) {
    await kubectl(context, 'label nodes --all pool-')
    await cleanUp(context)
  },
}

/** Installs two agents in a StatefulSet, and a tracker whose Allow list names only an unrelated torrent. */
async function installAgentsWithAllowList(context: ScenarioContext): Promise<void> {
  await releaseOf(context).install({
    'agents.replicas': '2',
    'agents.internalOrigins[0]': ORIGIN_HOST,
    'agents.storage.size': '256Mi',
    'agents.storage.retention': 'Delete',
  })
  const spec = { clusterName: 'skep', list: 'Allow', infoHashes: ['a'.repeat(40)] }
  const policy = { apiVersion: 'skep.dev/v1alpha1', kind: 'TorrentPolicy', metadata: { name: 'allow' }, spec }
  await kubectl(context, 'apply -f -', JSON.stringify(policy))
  await waitUntilReady(context, 'torrentpolicy/allow')
}

export const datasetFaultsScenario: Scenario = {
  name: 'dataset-faults',
  what: 'Torrents of another namespace on agents in a StatefulSet: credentials, an Allow list, a lost publisher and bad sources',
  inDefaultTier: false,
  installsOwnCluster: true,
  minutes: 8,
  async run(context) {
    const { api } = context.target
    await installAgentsWithAllowList(context)
    await startOrigin(context)
    await kubectl(context, `create namespace ${TEAM_NAMESPACE}`)
    await kubectl(context, `create secret generic origin -n ${TEAM_NAMESPACE} --from-literal=token=sesame`)
    await waitUntilReady(context, 'pod/origin')
    const create = (name: string, source: object): Promise<unknown> =>
      api.create('torrents', TEAM_NAMESPACE, {
        apiVersion: 'skep.dev/v1alpha1',
        kind: 'Torrent',
        metadata: { name },
        spec: { source },
      } as never)
    await assert.rejects(create('two', { urls: ['http://a/b'], magnet: 'magnet:?' }), /exactly one of/)
    const sourcesByReason = {
      DigestMismatch: { urls: [`http://${ORIGIN_HOST}/a.json`], sha256: { 'a.json': '0'.repeat(64) } },
      OriginUnreachable: { urls: [`http://${ORIGIN_HOST}/private/a.json`] },
      OriginForbidden: { urls: ['https://kubernetes.default.svc/version'] },
    }
    for (const [reason, source] of Object.entries(sourcesByReason)) await create(reason.toLowerCase(), source)
    for (const reason of Object.keys(sourcesByReason)) {
      await waitForStatus(
        context,
        reason.toLowerCase(),
        TEAM_NAMESPACE,
        ({ conditions }) => conditions?.[0]?.reason === reason,
      )
      await waitFor(`the event ${reason}`, 30, async () =>
        (await kubectl(
          context,
          `get events -n ${TEAM_NAMESPACE} --field-selector reason=${reason} -o name`,
        )) === ''
          ? 'no event'
          : undefined,
      )
    }

    await create('private', {
      urls: [`http://${ORIGIN_HOST}/private/model`],
      credentialsSecretName: 'origin',
    })
    await waitForStatus(context, 'private', TEAM_NAMESPACE, ({ originBytes }) => originBytes === 1)
    const { publisher } = await statusOf(context, 'private', TEAM_NAMESPACE)
    await kubectl(context, `delete pod ${publisher!.name}`)
    await waitForStatus(context, 'private', TEAM_NAMESPACE, ({ readyNodes }) => readyNodes === 2)
    await printTorrents(context)
    const sizes = `fs.globSync('/data/datasets/*/*/current/*').map((file)=>fs.statSync(file).size).join()`
    assert.deepEqual(await evaluateInAgents(context, sizes), [String(MODEL_BYTES), String(MODEL_BYTES)])
    const listed = await kubectl(context, `exec ${publisher!.name} -- node skep.ts agent list`)
    assert.match(listed, /skep-e2e-team\.private/)
  },
  end: cleanUp,
}
