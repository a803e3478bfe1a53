// Tests the chart as rendered Helm chart 3 and Helm 4: the default objects and permissions, the effect of
// values, and the rejection of invalid values.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { before, describe, test } from 'node:test'
import { promisify } from 'node:util'
import { parseOperatorOptions } from '@skep/operator/config.ts'
import { requireKubeTools } from '@skep/testing/tools/kube.ts'
import { TRACKER_PATH_PREFIXES } from '@skep/tracker/frontend/http/routes.ts'
import {
  CHART_DIR,
  CSI_CHART_DIR,
  findOutdatedFiles,
  OPERATOR_CHART_DIR,
  RENDERED_FOLDERS,
  ROOT,
  renderFilesWithHelm,
} from '../../../../tools/chart/generate.ts'
import { renderChart } from '../../../../tools/chart/manifests.ts'
import { type Manifest, parseYamlDocuments } from '../../../../tools/chart/yaml.ts'
import { VERSION } from '../../../../tools/release/version.ts'

const execFileAsync = promisify(execFile)
const { helm3, helm4, kubectl } = await requireKubeTools()

function toSetFlags(values: Record<string, string | number | boolean>): string[] {
  return Object.entries(values).flatMap(([name, value]) => ['--set', `${name}=${value}`])
}

/** The chart has no default image repository. */
const IMAGE_FLAGS = ['--set', 'image.repository=registry.example/skep']

async function renderManifests(...args: string[]): Promise<Manifest[]> {
  return parseYamlDocuments(
    await renderChart(helm4, CHART_DIR, [...IMAGE_FLAGS, '--namespace', 'ns', ...args]),
  )
}

function findOnlyManifest(all: readonly Manifest[], kind: string, name?: string): Manifest {
  const found = all.filter((o) => o.kind === kind && (name === undefined || o.metadata.name === name))
  assert.equal(
    found.length,
    1,
    `expected one ${kind} ${name ?? ''}, found ${found.map((o) => o.metadata.name)}`,
  )
  return found[0]!
}

function valueAtPath(object: unknown, path: string): unknown {
  return path
    .split('.')
    .reduce<unknown>((o, name) => (o as Record<string, unknown> | undefined)?.[name], object)
}

function isHook(o: Manifest): boolean {
  return o.metadata.annotations?.['helm.sh/hook'] !== undefined
}

describe('Helm chart', () => {
  let standard: Manifest[]
  /** An upgrade with Helm 3, which has every hook and helper pod that needs no live objects. */
  let upgrade: Manifest[]
  before(async () => {
    standard = await renderManifests()
    const flags = [
      '--is-upgrade',
      '--namespace',
      'ns',
      ...toSetFlags({ 'agents.replicas': 2, 'tests.k6.enabled': true }),
    ]
    upgrade = parseYamlDocuments(await renderChart(helm3, CHART_DIR, [...IMAGE_FLAGS, ...flags]))
  })

  test('commonLabels and commonAnnotations reach every object and pod, and the operator', async () => {
    const values = toSetFlags({
      'commonLabels.team': 'a',
      'commonAnnotations.owner': 'b',
      'agents.replicas': 1,
      'agents.service.enabled': true,
      'tests.k6.enabled': true,
      'serviceMonitor.enabled': true,
      'prometheusRule.enabled': true,
      'dashboard.enabled': true,
    })
    const all = parseYamlDocuments(
      await renderChart(helm3, CHART_DIR, [...IMAGE_FLAGS, '--is-upgrade', ...values]),
    )
    for (const object of all)
      for (const part of [object, valueAtPath(object, 'spec.template') ?? object])
        assert.deepEqual(
          [valueAtPath(part, 'metadata.labels.team'), valueAtPath(part, 'metadata.annotations.owner')],
          ['a', 'b'],
          `${object.kind} ${object.metadata.name}`,
        )
    assert.deepEqual(valueAtPath(findOnlyManifest(all, 'TrackerCluster'), 'spec.commonLabels'), { team: 'a' })
  })

  test('an empty list of a setting reaches the spec, because an absent one changes nothing', async () => {
    for (const name of ['allowClients', 'denyClients', 'allowOrigins', 'denyNetworks']) {
      const all = await renderManifests('--set-json', `cluster.${name}=[]`)
      assert.deepEqual(valueAtPath(findOnlyManifest(all, 'TrackerCluster'), `spec.${name}`), [], name)
      assert.equal(valueAtPath(findOnlyManifest(standard, 'TrackerCluster'), `spec.${name}`), undefined, name)
    }
  })

  test('cluster.autoscaling.enabled switches the autoscaler, whatever its other values are', async () => {
    const autoscalingWith = async (values: string) =>
      valueAtPath(
        findOnlyManifest(await renderManifests('--set', values), 'TrackerCluster'),
        'spec.autoscaling',
      )
    assert.deepEqual(await autoscalingWith('cluster.autoscaling.enabled=true'), {})
    assert.equal(
      await autoscalingWith('cluster.autoscaling.enabled=false,cluster.autoscaling.max=7'),
      undefined,
    )
  })

  test('passes strict lint and renders identically with Helm 3 and Helm 4', async () => {
    for (const helm of [helm4, helm3])
      await execFileAsync(helm, [
        'lint',
        '--strict',
        '--kube-version',
        '1.35.0',
        CHART_DIR,
        OPERATOR_CHART_DIR,
      ])
    const everything = [
      ...toSetFlags({ 'ingress.enabled': true, 'ingress.hosts[0]': 'a.example', 'gateway.enabled': true }),
      ...toSetFlags({
        'gateway.parentRefs[0].name': 'g',
        'cluster.services.http.trustedProxies[0]': '10.0.0.0/8',
      }),
      ...toSetFlags({
        'serviceMonitor.enabled': true,
        'prometheusRule.enabled': true,
        'dashboard.enabled': true,
      }),
      ...toSetFlags({ 'agents.replicas': 1 }),
    ]
    for (const args of [[], everything])
      assert.deepEqual(
        parseYamlDocuments(await renderChart(helm3, CHART_DIR, [...IMAGE_FLAGS, ...args])),
        parseYamlDocuments(await renderChart(helm4, CHART_DIR, [...IMAGE_FLAGS, ...args])),
      )
  })

  test('manifests/ matches the rendered chart (npm run generate -- manifests) and builds with kustomize', async () => {
    assert.deepEqual(findOutdatedFiles(await renderFilesWithHelm(helm4), RENDERED_FOLDERS), [])
    const built = await execFileAsync(kubectl, ['kustomize', join(ROOT, 'manifests/base')], {
      maxBuffer: 1 << 24,
    })
    const kinds = parseYamlDocuments(built.stdout).map((o) => o.kind)
    assert.equal(kinds.filter((k) => k === 'CustomResourceDefinition').length, 4)
    assert.ok(kinds.includes('Deployment') && kinds.includes('Namespace'))
    for (const sample of ['one', 'three', 'autoscaled']) {
      const { stdout } = await execFileAsync(kubectl, ['kustomize', join(ROOT, 'manifests/samples', sample)])
      findOnlyManifest(parseYamlDocuments(stdout), 'TrackerCluster')
    }
  })

  test('a default install has three replicas and omits unset fields', () => {
    assert.deepEqual(findOnlyManifest(standard, 'TrackerCluster', 'skep').spec, {
      allowPrivate: 'auto',
      image: { pullPolicy: 'IfNotPresent', repository: 'registry.example/skep', tag: VERSION },
      multicast: { enabled: false },
      replicas: 3,
      services: {
        http: { announces: true, port: 8168, type: 'LoadBalancer' },
        perReplica: { enabled: false },
        udp: { port: 6969, type: 'LoadBalancer' },
      },
      storage: { retention: 'Retain', size: '2Gi' },
    })
  })

  test("both charts make their image values the operator's defaults", async () => {
    const image = { repository: 'own', tag: 'mine@sha256:01', pullPolicy: 'Never', pullSecrets: ['a', 'b'] }
    for (const chart of [CHART_DIR, OPERATOR_CHART_DIR]) {
      const text = await renderChart(helm4, chart, ['--set-json', `image=${JSON.stringify(image)}`])
      const operator = findOnlyManifest(parseYamlDocuments(text), 'Deployment')
      const { containers } = valueAtPath(operator, 'spec.template.spec') as {
        containers: { args: string[] }[]
      }
      const { config } = parseOperatorOptions(containers[0]!.args.slice(1), {})
      assert.deepEqual(
        [config.imageRepository, config.imageTag, config.imagePullPolicy, config.imagePullSecrets],
        Object.values(image),
      )
    }
  })

  test('values map to the TrackerCluster fields of the same name', async () => {
    const all = await renderManifests(
      ...toSetFlags({
        'image.repository': 'localhost/skep',
        'image.tag': 'dev',
        'image.pullPolicy': 'Never',
      }),
      ...toSetFlags({ 'cluster.name': 'hive', 'cluster.replicas': 5, 'cluster.allowPrivate': 'on' }),
      ...toSetFlags({ 'cluster.services.udp.type': 'NodePort', 'cluster.services.udp.nodePort': 30069 }),
      ...toSetFlags({ 'cluster.services.http.type': 'ClusterIP', 'cluster.storage.size': '1Gi' }),
      ...toSetFlags({
        'cluster.hibernated': false,
        'cluster.autoscaling.max': 7,
        'cluster.pod.drainSeconds': 0,
      }),
    )
    const cluster = findOnlyManifest(all, 'TrackerCluster', 'hive')
    const expected = {
      'spec.image': { repository: 'localhost/skep', tag: 'dev', pullPolicy: 'Never' },
      'spec.replicas': 5,
      'spec.allowPrivate': 'on',
      'spec.services.udp': { type: 'NodePort', nodePort: 30069, port: 6969 },
      'spec.services.http.type': 'ClusterIP',
      'spec.storage.size': '1Gi',
      'spec.hibernated': false,
      'spec.autoscaling': { max: 7 },
      'spec.pod': { drainSeconds: 0 },
    }
    for (const [path, value] of Object.entries(expected))
      assert.deepEqual(valueAtPath(cluster, path), value, path)
    const images = JSON.stringify(all).match(/localhost\/skep:dev/g)
    assert.equal(images?.length, all.filter((o) => ['Deployment', 'Job', 'Pod'].includes(o.kind)).length)
    assert.equal(
      (await renderManifests(...toSetFlags({ 'cluster.allowPrivate': 'true' }))).length,
      standard.length,
    )
  })

  test('certificates come from the operator or cert-manager, and the chart renders no Secret', async () => {
    const spec = async (values: Record<string, string | boolean>): Promise<unknown> =>
      valueAtPath(findOnlyManifest(await renderManifests(...toSetFlags(values)), 'TrackerCluster'), 'spec')
    const own = await spec({ 'cluster.tls.mode': 'required', 'cluster.passkeys': 'off' })
    assert.deepEqual([valueAtPath(own, 'tls'), valueAtPath(own, 'passkeys')], [{ mode: 'required' }, 'off'])
    assert.match(
      JSON.stringify(await renderManifests(...toSetFlags({ 'tests.timeoutSeconds': 7 }))),
      /"--\w+=7"/,
    )
    // YAML parses an unquoted `off` as false.
    const bare = await spec({ 'cluster.tls.mode': false, 'cluster.passkeys': false })
    assert.deepEqual([valueAtPath(bare, 'tls'), valueAtPath(bare, 'passkeys')], [{ mode: 'off' }, 'off'])
    const all = await renderManifests(
      ...toSetFlags({ 'certManager.issuerRef.name': 'public', 'certManager.dnsNames[0]': 'tracker.example' }),
      ...toSetFlags({ 'cluster.name': 'hive' }),
    )
    const cluster = findOnlyManifest(all, 'TrackerCluster')
    assert.deepEqual(valueAtPath(cluster, 'spec.tls'), { secretName: 'hive-certificate' })
    const certificates = all.filter((o) => o.kind === 'Certificate')
    assert.deepEqual(
      certificates.map((o) => [valueAtPath(o, 'spec.secretName'), valueAtPath(o, 'spec.dnsNames')]),
      [['hive-certificate', ['tracker.example']]],
    )
    assert.deepEqual(
      [...standard, ...all].filter((o) => o.kind === 'Secret'),
      [],
    )
  })

  test('rejects misspelled or contradictory values and names the value', async () => {
    for (const [name, value, message] of [
      ['cluster.replica', 3, /replica/],
      ['operator.replica', 3, /replica/],
      ['cluster.replicas', 0, /replicas/],
      ['cluster.services.udp.type', 'External', /udp.type|udp\/type/],
      ['operator.namespaces[0]', 'a', /operator.scope/],
      ['ingress.enabled', true, /trustedProxies/],
      ['gateway.enabled', true, /trustedProxies/],
      ['operator.scope=namespace,operator.namespaces[0]', 'other', /does not watch the namespace/],
      ['image.tag', '0.3.9', /image.tag is 0.3.9, but this chart needs version.*cluster.image.tag=0.3.9/],
      ['serviceAccount.create', false, /serviceAccount.name/],
      ['certManager.issuerRef.name', 'a', /certManager.dnsNames/],
      ['cluster.tls.secretName=a,certManager.dnsNames[0]=b,certManager.issuerRef.name', 'c', /one of them/],
      ['agents.replicas=1,agents.mode', 'DaemonSet', /set agents.replicas to 0/],
      ['agents.replicas=1,cluster.create', false, /agents require this release's cluster/],
    ] as const)
      for (const helm of [helm4, helm3])
        await assert.rejects(
          renderChart(helm, CHART_DIR, [...IMAGE_FLAGS, ...toSetFlags({ [name]: value })]),
          message,
        )
    for (const helm of [helm4, helm3])
      await assert.rejects(
        renderChart(helm, CHART_DIR),
        /image.repository is empty: a chart from a clone has no default.*docs\/kubernetes\/install.md/,
      )
  })

  test('every pod has a restricted security context, and every container requests resources', () => {
    const pods = upgrade.flatMap((o) => {
      const spec = o.kind === 'Pod' ? o.spec : valueAtPath(o, 'spec.template.spec')
      return spec === undefined ? [] : [{ name: `${o.kind} ${o.metadata.name}`, spec }]
    })
    assert.deepEqual(pods.map((p) => p.name).sort(), [
      'Deployment skep-operator',
      'Deployment skep-rollout',
      'Job skep-crds',
      'Job skep-k6',
      'Pod skep-announce',
      'StatefulSet skep-agents',
    ])
    for (const { name, spec } of pods) {
      const text = JSON.stringify(spec)
      assert.equal(valueAtPath(spec, 'securityContext.runAsNonRoot'), true, name)
      assert.equal(valueAtPath(spec, 'securityContext.seccompProfile.type'), 'RuntimeDefault', name)
      const containers = ['initContainers', 'containers'].flatMap(
        (list) => (valueAtPath(spec, list) ?? []) as unknown[],
      )
      for (const c of containers)
        for (const path of ['requests.cpu', 'requests.memory', 'limits.memory'])
          assert.ok(valueAtPath(c, `resources.${path}`), `${name} has no ${path}`)
      for (const c of containers)
        assert.deepEqual(
          valueAtPath(c, 'securityContext'),
          {
            allowPrivilegeEscalation: false,
            capabilities: { drop: ['ALL'] },
            readOnlyRootFilesystem: true,
            runAsNonRoot: true,
          },
          name,
        )
      assert.doesNotMatch(text, /"host(Network|PID|IPC|Path|Port)"|privileged/, name)
    }
  })

  test('agents announce to the tracker Service and accept peers from any source', async () => {
    const agents = (all: readonly Manifest[]): Manifest[] =>
      all.filter((o) => o.metadata.name.endsWith('-agents'))
    assert.deepEqual(agents(standard), [])
    const all = await renderManifests(
      ...toSetFlags({ 'agents.replicas': 2, 'cluster.name': 'hive', 'cluster.services.udp.port': 80 }),
      ...toSetFlags({
        'agents.storage.size': '1Ti',
        'agents.storage.className': 'fast',
        'agents.limits.up': '5MB',
      }),
      ...toSetFlags({
        'networkPolicy.clientsFrom[0].podSelector.matchLabels.a': 'b',
        'serviceMonitor.enabled': true,
      }),
    )
    assert.deepEqual(
      agents(all).map((o) => o.kind),
      ['NetworkPolicy', 'Service', 'StatefulSet', 'PodMonitor'],
    )
    const stateful = findOnlyManifest(all, 'StatefulSet', 'hive-agents')
    const args = valueAtPath(stateful, 'spec.template.spec.containers.0.args') as string[]
    for (const arg of [
      '--tracker=udp://hive-udp.ns:80/announce',
      '--max-up=5MB',
      '--dht=off',
      '--port-mapping=off',
    ])
      assert.ok(args.includes(arg), `${arg} in ${args}`)
    assert.deepEqual(valueAtPath(stateful, 'spec.volumeClaimTemplates.0.spec'), {
      accessModes: ['ReadWriteOnce'],
      storageClassName: 'fast',
      resources: { requests: { storage: '1Ti' } },
    })
    // Neither agents nor the test use HTTP if the cluster serves only UDP.
    const udpOnly = await renderManifests(
      ...toSetFlags({
        'agents.replicas': 1,
        'cluster.tls.mode': 'required',
        'cluster.services.http.announces': false,
      }),
    )
    assert.doesNotMatch(JSON.stringify(udpOnly), /https?:[^"]*\/announce/)
    // Agents on a cluster that requires TLS and passkeys.
    await assert.rejects(
      renderManifests(...toSetFlags({ 'agents.replicas': 1, 'cluster.passkeys': 'required' })),
      /skep ctl keys add/,
    )
    const secure = await renderManifests(
      ...toSetFlags({
        'agents.replicas': 1,
        'cluster.passkeys': 'required',
        'agents.clientKeySecret': 'key',
      }),
      ...toSetFlags({ 'cluster.tls.mode': 'required' }),
    )
    const pod = valueAtPath(findOnlyManifest(secure, 'StatefulSet'), 'spec.template.spec')
    for (const arg of [
      '--tracker=https://skep-http.ns:8168/announce',
      '--ca=/etc/skep-ca/ca.crt',
      '--client-key-file=/etc/skep-client-key/client.key',
    ])
      assert.ok((valueAtPath(pod, 'containers.0.args') as string[]).includes(arg), arg)
    assert.deepEqual(
      (valueAtPath(pod, 'volumes') as unknown[]).map((v) => [
        valueAtPath(v, 'secret.secretName'),
        valueAtPath(v, 'secret.items.0.key'),
      ]),
      [
        ['skep-agents-token', undefined],
        ['skep-tls', 'ca.crt'],
        ['key', 'client.key'],
      ],
    )
    // When the NetworkPolicy restricts clients, the agents are still allowed.
    const labels = valueAtPath(stateful, 'spec.selector.matchLabels')
    const clients = valueAtPath(
      findOnlyManifest(all, 'NetworkPolicy', 'hive-replicas'),
      'spec.ingress.0.from',
    )
    assert.deepEqual(clients, [
      { podSelector: { matchLabels: { a: 'b' } } },
      {
        podSelector: {
          matchLabels: { 'app.kubernetes.io/name': 'skep-test', 'app.kubernetes.io/instance': 'skep' },
        },
      },
      { podSelector: { matchLabels: labels } },
    ])
    assert.deepEqual(valueAtPath(findOnlyManifest(all, 'NetworkPolicy', 'hive-agents'), 'spec.ingress.0'), {
      ports: [{ protocol: 'TCP', port: 'peers' }],
    })
  })

  test('backup values reach the spec, and no TrackerBackup can make Helm wait', async () => {
    assert.equal(valueAtPath(findOnlyManifest(standard, 'TrackerCluster'), 'spec.backup'), undefined)
    const s3 = { url: 's3://bucket', roleARN: 'arn:aws:iam::1:role/skep', serverSideEncryption: 'AES256' }
    const backup = { schedule: '0 3 * * *', keep: 3, withCredentials: true, s3 }
    const render = (value: object) => renderManifests('--set-json', `cluster.backup=${JSON.stringify(value)}`)
    const all = await render(backup)
    assert.deepEqual(valueAtPath(findOnlyManifest(all, 'TrackerCluster'), 'spec.backup'), backup)
    assert.ok(!all.some(({ kind }) => kind === 'TrackerBackup'))
    for (const wrong of [{ keep: 0 }, { enabled: true }, { s3: { ...s3, serverSideEncryption: 'on' } }])
      await assert.rejects(render({ ...backup, ...wrong }), /backup/)
    const site = toSetFlags({ 'cluster.passkeys': 'required', 'cluster.backup.schedule': '@midnight' })
    await assert.rejects(renderManifests(...site), /needs a place for the backups/)
    const recreated = findOnlyManifest(await renderManifests(...site, '--is-upgrade'), 'TrackerCluster')
    assert.deepEqual(valueAtPath(recreated, 'spec.backup.storage'), { size: '10Gi' })
    const volume = toSetFlags({
      'cluster.backup.storage.size': '1Gi',
      'cluster.backup.withCredentials': false,
    })
    const plain = await renderManifests(...site, ...volume)
    assert.equal(valueAtPath(findOnlyManifest(plain, 'TrackerCluster'), 'spec.backup.withCredentials'), false)
  })

  test("a site's backend gets a Service, a name in the certificate and access to the control port, only with TLS", async () => {
    assert.ok(!standard.some(({ metadata }) => metadata.name === 'skep-control'))
    const peer = { podSelector: { matchLabels: { app: 'site' } } }
    const backend = ['--set-json', `backend.from=${JSON.stringify([peer])}`]
    await assert.rejects(renderManifests(...backend), /backend.from requires TLS/)
    const tls = toSetFlags({ 'cluster.tls.mode': 'optional', 'cluster.tls.dnsNames[0]': 'a.example' })
    const all = await renderManifests(...backend, ...tls)
    assert.equal(valueAtPath(findOnlyManifest(all, 'Service', 'skep-control'), 'spec.ports.0.port'), 8169)
    assert.deepEqual(valueAtPath(findOnlyManifest(all, 'TrackerCluster'), 'spec.tls.dnsNames'), [
      'a.example',
      'skep-control.ns.svc',
    ])
    const rules = valueAtPath(
      findOnlyManifest(all, 'NetworkPolicy', 'skep-replicas'),
      'spec.ingress',
    ) as object[]
    const admitting = rules.filter((rule) => JSON.stringify(rule).includes(JSON.stringify(peer)))
    assert.deepEqual(
      admitting.map((rule) => valueAtPath(rule, 'ports')),
      [[{ protocol: 'TCP', port: 8169 }]],
    )
    const own = await renderManifests(...backend, '--set', 'cluster.tls.secretName=mine')
    assert.deepEqual(valueAtPath(findOnlyManifest(own, 'TrackerCluster'), 'spec.tls'), { secretName: 'mine' })
  })

  test("with passkeys, helm test announces with a key, for which it mounts the cluster's Secrets", async () => {
    const mounted = async (values: Record<string, string>) => {
      const all = await renderManifests(...toSetFlags({ 'cluster.passkeys': 'required', ...values }))
      const pod = findOnlyManifest(all, 'Pod', 'skep-announce')
      assert.equal(valueAtPath(pod, 'spec.containers.0.args.1'), 'test-announce')
      return (valueAtPath(pod, 'spec.volumes') as object[]).map((v) => valueAtPath(v, 'secret.secretName'))
    }
    assert.deepEqual(await mounted({}), ['skep-network-key'])
    const own = { 'cluster.networkKey.secretName': 'key', 'cluster.tls.secretName': 'tls' }
    assert.deepEqual(await mounted(own), ['key', 'tls'])
  })

  test('agents in a DaemonSet have a host directory, no API token and a control port for the operator only', async () => {
    const values = { 'agents.mode': 'DaemonSet', 'agents.internalOrigins[0]': 'minio.storage.svc:9000' }
    const all = await renderManifests(...toSetFlags({ ...values, 'serviceMonitor.enabled': true }))
    assert.deepEqual(
      all.filter((o) => o.metadata.name === 'skep-agents').map((o) => o.kind),
      ['NetworkPolicy', 'DaemonSet', 'PodMonitor'],
    )
    assert.partialDeepStrictEqual(valueAtPath(findOnlyManifest(all, 'DaemonSet'), 'spec.template.spec'), {
      automountServiceAccountToken: false,
      containers: [
        { args: ['--internal-origins=minio.storage.svc:9000'], securityContext: { runAsNonRoot: true } },
      ],
      volumes: [{ hostPath: { path: '/var/lib/skep' } }],
    })
    assert.partialDeepStrictEqual(
      valueAtPath(findOnlyManifest(all, 'NetworkPolicy', 'skep-agents'), 'spec.ingress.1'),
      {
        ports: [{ port: 'control' }],
        from: [{ podSelector: { matchLabels: { 'app.kubernetes.io/name': 'skep-operator' } } }],
      },
    )
    assert.doesNotMatch(JSON.stringify(findOnlyManifest(all, 'ClusterRole', 'ns-skep-edit')), /"torrents"/)
  })

  test('only agents in a DaemonSet keep a disk reserve and run under disk pressure', async () => {
    const podOf = async (agents: { mode: string; [value: string]: unknown }) => {
      const all = await renderManifests('--set-json', `agents=${JSON.stringify(agents)}`)
      return valueAtPath(findOnlyManifest(all, agents.mode), 'spec.template.spec')
    }
    const gpu = { key: 'gpu', operator: 'Exists' }
    const pressure = { key: 'node.kubernetes.io/disk-pressure', operator: 'Exists', effect: 'NoSchedule' }
    for (const [values, percent, tolerations] of [
      [{}, 20, [pressure]],
      [{ reservedDiskPercent: null }, 20, [pressure]],
      [{ reservedDiskPercent: 0, tolerations: [gpu] }, 0, [gpu, pressure]],
    ] as const) {
      const pod = await podOf({ mode: 'DaemonSet', ...values })
      assert.partialDeepStrictEqual(pod, {
        priorityClassName: 'system-node-critical',
        containers: [{ args: [`--min-free-space=${percent}%`] }],
      })
      assert.deepEqual(valueAtPath(pod, 'tolerations'), tolerations)
    }
    assert.doesNotMatch(
      JSON.stringify(await podOf({ mode: 'StatefulSet', replicas: 1 })),
      /min-free-space|priorityClassName|tolerations/,
    )
  })

  test('agents with a critical priority class get a quota for it, but only on GKE', async () => {
    const quotasOf = async (...flags: string[]) =>
      (await renderManifests('--set', 'agents.mode=DaemonSet', ...flags)).filter(
        (o) => o.kind === 'ResourceQuota',
      )
    const gke = ['--api-versions', 'networking.gke.io/v1']
    const matchExpressions = [
      { scopeName: 'PriorityClass', operator: 'In', values: ['system-node-critical'] },
    ]
    for (const flags of [gke, ['--kube-version', 'v1.34.1-gke.1000']])
      assert.partialDeepStrictEqual(await quotasOf(...flags), [
        { metadata: { namespace: 'ns' }, spec: { scopeSelector: { matchExpressions } } },
      ])
    assert.deepEqual(await quotasOf(), [])
    assert.deepEqual(await quotasOf(...gke, '--set', 'agents.priorityClassName=high'), [])
  })

  test('a cluster name that is too long for the StatefulSet of the agents is rejected', async () => {
    const render = (length: number, values: Record<string, string | number>) =>
      renderManifests(...toSetFlags({ 'cluster.name': 'a'.repeat(length), ...values }))
    await assert.rejects(render(46, { 'agents.replicas': 1 }), /at most 45 characters/)
    findOnlyManifest(await render(45, { 'agents.replicas': 1 }), 'StatefulSet')
    findOnlyManifest(await render(50, { 'agents.mode': 'DaemonSet' }), 'DaemonSet')
  })

  test('agents get extra volumes, environment variables and a priority class', async () => {
    const agents = {
      mode: 'DaemonSet',
      priorityClassName: 'high',
      extraEnv: [{ name: 'HTTPS_PROXY', value: 'http://proxy:3128' }],
      extraVolumes: [{ name: 'extra', configMap: { name: 'ca' } }],
      extraVolumeMounts: [{ name: 'extra', mountPath: '/etc/extra' }],
    }
    const all = await renderManifests('--set-json', `agents=${JSON.stringify(agents)}`)
    assert.partialDeepStrictEqual(valueAtPath(findOnlyManifest(all, 'DaemonSet'), 'spec.template.spec'), {
      priorityClassName: 'high',
      containers: [{ env: agents.extraEnv, volumeMounts: agents.extraVolumeMounts }],
      volumes: agents.extraVolumes,
    })
  })

  test('the CSI plugin has one container, no ports, and may only get Torrents', async () => {
    const all = parseYamlDocuments(await renderChart(helm3, CSI_CHART_DIR, IMAGE_FLAGS))
    assert.deepEqual(findOnlyManifest(all, 'ClusterRole').rules, [
      { apiGroups: ['skep.dev'], resources: ['torrents'], verbs: ['get'] },
    ])
    const pod = valueAtPath(findOnlyManifest(all, 'DaemonSet'), 'spec.template.spec')
    assert.equal(valueAtPath(pod, 'containers.length'), 1)
    assert.doesNotMatch(JSON.stringify(pod), /"(ports|initContainers|host(Network|PID|IPC))"/)
  })

  test('every RBAC rule is documented in docs/kubernetes/rbac.md', () => {
    const docs = readFileSync(join(ROOT, 'docs/kubernetes/rbac.md'), 'utf8')
    const roles = upgrade.filter((o) => o.kind === 'ClusterRole' || o.kind === 'Role')
    const rules = roles.flatMap((o) =>
      (o.rules as RbacRule[]).map((rule) => ({ of: o.metadata.name, ...rule })),
    )
    for (const { of, apiGroups, resources, verbs } of rules) {
      assert.doesNotMatch(
        [...apiGroups, ...resources, ...verbs].join(' '),
        /\*|escalate|bind|impersonate/,
        of,
      )
      const row = `| ${resources.map((r) => `\`${r}\``).join(', ')} | ${verbs.join(', ')} |`
      assert.ok(docs.includes(row), `docs/kubernetes/rbac.md has no row for ${of}: ${row}`)
    }
    const operators = rules.filter((r) => r.of === 'ns-skep-operator')
    for (const { resources, verbs } of operators)
      if (['secrets', 'trackerclusters', 'configmaps'].some((r) => resources.includes(r)))
        assert.ok(!verbs.includes('delete'), `delete ${resources}`)
  })

  test("a flag in extraArgs replaces the chart's own, unless it takes a list", async () => {
    const all = await renderManifests(
      ...toSetFlags({
        'agents.replicas': 1,
        'agents.extraArgs': '{--dht,on,--no-utp,--tracker=udp://other:1}',
        'operator.extraArgs': '{--log-level=debug}',
      }),
    )
    const flagsOf = (manifest: Manifest, pattern: RegExp) => JSON.stringify(manifest).match(pattern)
    assert.deepEqual(flagsOf(findOnlyManifest(all, 'StatefulSet'), /--(dht|lsd|(no-)?utp|tracker)[^"]*/g), [
      '--tracker=udp://skep-udp.ns:6969/announce',
      '--lsd=off',
      '--dht',
      '--no-utp',
      '--tracker=udp://other:1',
    ])
    assert.deepEqual(flagsOf(findOnlyManifest(all, 'Deployment', 'skep-operator'), /--log-level[^"]*/g), [
      '--log-level=debug',
    ])
  })

  test('a namespace-scoped install has no cluster-scoped objects', async () => {
    const all = await renderManifests(
      ...toSetFlags({ 'operator.scope': 'namespace', 'rbac.aggregate': false, 'crds.upgrade': false }),
    )
    assert.deepEqual(
      all.filter((o) => o.kind.startsWith('Cluster')).map((o) => o.metadata.name),
      [],
    )
    assert.deepEqual(
      all.filter((o) => o.metadata.namespace !== 'ns').map((o) => o.kind),
      [],
    )
    assert.match(JSON.stringify(findOnlyManifest(all, 'Deployment')), /"--namespaces=ns"/)
    const two = await renderManifests(
      ...toSetFlags({
        'operator.scope': 'namespace',
        'operator.namespaces[0]': 'a',
        'operator.namespaces[1]': 'b',
      }),
      ...toSetFlags({ 'cluster.create': false }),
    )
    const roles = two.filter((o) => o.kind === 'RoleBinding' && o.metadata.name === 'skep-operator')
    assert.deepEqual(
      roles.map((o) => o.metadata.namespace),
      ['a', 'b'],
    )
  })

  test('the operator chart and a release without an operator add up to the default release', async () => {
    const flags = [...IMAGE_FLAGS, '--namespace', 'ns']
    const operator = parseYamlDocuments(await renderChart(helm4, OPERATOR_CHART_DIR, flags, 'skep-operator'))
    const cluster = await renderManifests('--set', 'operator.enabled=false')
    const names = (all: readonly Manifest[]): string[] =>
      all.map((o) => `${o.kind} ${o.metadata.name.replace(/operator-(edit|view)/, '$1')}`).sort()
    assert.deepEqual(names([...operator, ...cluster]), names(standard))
    assert.equal(findOnlyManifest(cluster, 'TrackerCluster').metadata.annotations, undefined)
    assert.deepEqual(findOnlyManifest(standard, 'TrackerCluster').metadata.annotations, {
      'skep.dev/operator': 'ns/skep-operator',
    })
  })

  test('on OpenShift no pod sets a user ID, and purgeOnDelete keeps the operator on uninstall', async () => {
    const all = await renderManifests(
      '--api-versions',
      'security.openshift.io/v1',
      '--is-upgrade',
      ...toSetFlags({ 'agents.replicas': 1, 'cluster.purgeOnDelete': true }),
    )
    assert.doesNotMatch(JSON.stringify(all.filter((o) => o.kind !== 'ConfigMap')), /runAsUser|fsGroup/)
    assert.equal(
      valueAtPath(findOnlyManifest(all, 'TrackerCluster'), 'spec.pod.securityContext.runAsNonRoot'),
      true,
    )
    assert.deepEqual(
      all.filter((o) => o.metadata.annotations?.['helm.sh/resource-policy'] === 'keep').map((o) => o.kind),
      ['ServiceAccount', 'ClusterRole', 'ClusterRoleBinding', 'Role', 'RoleBinding', 'Deployment'],
    )
  })

  test('selectors use only immutable labels', () => {
    const selectors = standard.flatMap((o) => {
      const selector =
        valueAtPath(o, 'spec.selector.matchLabels') ??
        (o.kind === 'Service' && valueAtPath(o, 'spec.selector'))
      return selector ? [selector] : []
    })
    assert.equal(selectors.length, 3)
    for (const selector of selectors)
      assert.deepEqual(selector, {
        'app.kubernetes.io/name': 'skep-operator',
        'app.kubernetes.io/instance': 'skep',
      })
  })

  test('a hook updates the CRDs before an upgrade, none runs on uninstall, and a plain rendering has no Job', () => {
    const files = valueAtPath(findOnlyManifest(upgrade, 'ConfigMap', 'skep-crds'), 'data') as Record<
      string,
      string
    >
    const names = Object.values(files).map((text) => (JSON.parse(text) as Manifest).metadata.name)
    const rule = (findOnlyManifest(upgrade, 'ClusterRole', 'ns-skep-crds').rules as RbacRule[]).find((r) =>
      r.verbs.includes('patch'),
    )
    assert.deepEqual([...names].sort(), [...(rule?.resourceNames ?? [])].sort())
    assert.deepEqual(
      standard.filter(isHook).map((o) => o.metadata.name),
      ['skep-announce'],
    )
    assert.deepEqual(
      standard.filter((o) => o.kind === 'Job'),
      [],
    )
    assert.doesNotMatch(JSON.stringify(upgrade), /(pre|post)-delete/)
  })

  test('the Ingress and the Gateway route only the paths of announces and scrapes', async () => {
    const proxies = toSetFlags({
      'cluster.services.http.trustedProxies[0]': '10.0.0.0/8',
      'cluster.name': 'hive',
    })
    const ingress = await renderManifests(
      ...proxies,
      ...toSetFlags({
        'ingress.enabled': true,
        'ingress.hosts[0]': 'tracker.example',
        'ingress.tlsSecret': 'tls',
      }),
    )
    const rules = valueAtPath(findOnlyManifest(ingress, 'Ingress', 'hive'), 'spec.rules') as {
      host: string
      http: { paths: unknown[] }
    }[]
    assert.deepEqual(
      rules.flatMap((r) =>
        r.http.paths.map((p) => [r.host, valueAtPath(p, 'path'), valueAtPath(p, 'backend.service.name')]),
      ),
      TRACKER_PATH_PREFIXES.map((path) => ['tracker.example', path, 'hive-http']),
    )
    const gateway = await renderManifests(
      ...proxies,
      ...toSetFlags({
        'gateway.enabled': true,
        'gateway.parentRefs[0].name': 'public',
        'cluster.services.http.port': 80,
      }),
    )
    const route = findOnlyManifest(gateway, 'HTTPRoute', 'hive')
    assert.deepEqual(valueAtPath(route, 'spec.rules'), [
      {
        matches: TRACKER_PATH_PREFIXES.map((value) => ({
          path: { type: 'PathPrefix', value },
        })),
        backendRefs: [{ name: 'hive-http', port: 80 }],
      },
    ])
  })

  test('the NetworkPolicy limits internal ports to replicas and the operator', async () => {
    const ingress = valueAtPath(
      findOnlyManifest(standard, 'NetworkPolicy', 'skep-replicas'),
      'spec.ingress',
    ) as {
      ports: { port: number | string }[]
      from?: unknown[]
    }[]
    assert.deepEqual(
      ingress.map(({ ports, from }) => [ports.map((p) => p.port), from?.length ?? 'all']),
      [
        [['udp', 'http'], 'all'],
        [[5560], 1],
        [[8169], 2],
        [[8167], 'all'],
      ],
    )
    // Pods on the host network can be matched only by node CIDR. Without one, the rules must allow all
    // sources.
    const senders = async (...args: string[]): Promise<unknown[]> =>
      (
        valueAtPath(
          findOnlyManifest(await renderManifests(...args), 'NetworkPolicy', 'skep-replicas'),
          'spec.ingress',
        ) as Manifest[]
      ).map((rule) => (rule as unknown as { from?: unknown[] }).from?.length ?? 'all')
    const multicast = toSetFlags({ 'cluster.multicast.enabled': true })
    assert.deepEqual(await senders(...multicast), ['all', 'all', 'all', 'all'])
    const nodes = toSetFlags({ 'networkPolicy.nodes[0]': '10.0.0.0/16' })
    assert.deepEqual(await senders(...multicast, ...nodes), ['all', 2, 3, 'all'])
    assert.deepEqual(await senders(...nodes), ['all', 2, 3, 'all'])
    const without = await renderManifests(...toSetFlags({ 'networkPolicy.enabled': false }))
    assert.equal(without.filter((o) => o.kind === 'NetworkPolicy').length, 0)
  })

  test('renders the monitoring resources, and every alert has a runbook', async () => {
    const all = await renderManifests(
      ...toSetFlags({
        'serviceMonitor.enabled': true,
        'prometheusRule.enabled': true,
        'dashboard.enabled': true,
      }),
      ...toSetFlags({ 'prometheusRule.runbooks': 'https://runbooks.example/page' }),
    )
    const groups = valueAtPath(findOnlyManifest(all, 'PrometheusRule'), 'spec.groups') as { rules: Alert[] }[]
    const alerts = groups.flatMap((g) => g.rules)
    assert.ok(alerts.length > 15)
    const docs = readFileSync(join(ROOT, 'docs/kubernetes/runbooks.md'), 'utf8')
    for (const { alert, annotations } of alerts) {
      assert.equal(annotations.runbook_url, `https://runbooks.example/page#${alert.toLowerCase()}`)
      assert.match(
        docs,
        new RegExp(`^#+ ${alert}$`, 'm'),
        `docs/kubernetes/runbooks.md has no section ${alert}`,
      )
    }
    JSON.parse(
      valueAtPath(findOnlyManifest(all, 'ConfigMap', 'skep-dashboard'), 'data')!['skep.json' as never],
    )
    assert.equal(all.filter((o) => o.kind === 'ServiceMonitor').length, 2)
    assert.deepEqual(
      valueAtPath(findOnlyManifest(all, 'PodMonitor'), 'spec.podMetricsEndpoints.0.port'),
      'sidecar',
    )
  })

  test('the notes show the announce URLs and the web UI addresses', async () => {
    const env = { ...process.env, KUBECONFIG: '/nonexistent' }
    const notes = async (...args: string[]): Promise<string> => {
      const dry = [
        'install',
        'skep',
        CHART_DIR,
        '--dry-run=client',
        '--namespace',
        'ns',
        ...IMAGE_FLAGS,
        ...args,
      ]
      return (await execFileAsync(helm4, dry, { env, maxBuffer: 1 << 24 })).stdout.split('\nNOTES:\n')[1]!
    }
    assert.match(await notes(), /udp:\/\/ADDRESS:6969[\s\S]*get service skep-udp/)
    const node = toSetFlags({
      'cluster.services.udp.type': 'NodePort',
      'cluster.services.udp.nodePort': 30069,
    })
    assert.match(await notes(...node), /udp:\/\/NODE:30069/)
    assert.match(
      await notes(...toSetFlags({ 'cluster.services.http.type': 'ClusterIP' })),
      /http:\/\/skep-http.ns:8168\/announce/,
    )
    assert.match(await notes(), /each URL in its own tier/)
    const site = await notes(...toSetFlags({ 'cluster.passkeys': 'required' }))
    assert.match(site, /Create a PASSKEY/)
    assert.doesNotMatch(site, /(?<!PASSKEY)\/announce|announceURLs/)
    assert.doesNotMatch(await notes(...toSetFlags({ 'cluster.passkeys': false })), /PASSKEY/)
    const own = await notes(
      ...toSetFlags({ 'cluster.services.perReplica.enabled': true, 'cluster.replicas': 2 }),
    )
    assert.match(own, /get services -l 'skep.dev\/cluster=skep,skep.dev\/ordinal'/)
    assert.match(await notes(...toSetFlags({ 'cluster.create': false })), /does not create a TrackerCluster/)
    const closed = await notes(
      ...toSetFlags({ 'cluster.tls.mode': 'required', 'cluster.passkeys': 'required' }),
    )
    assert.match(closed, /https:\/\/ADDRESS:8168[\s\S]*ctl passkeys add/)
    assert.match(await notes(...toSetFlags({ 'cluster.multicast.enabled': true })), /skep discover/)
    assert.doesNotMatch(await notes(), /skep discover/)
    assert.match(await notes(), /port-forward service\/skep-http 8168\s+http:\/\/localhost:8168\/app/)
    const paired = { 'cluster.tls.mode': 'optional', 'agents.replicas': 1 }
    assert.match(
      await notes(...toSetFlags(paired)),
      /https:\/\/ADDRESS:8168\/app[\s\S]*port-forward skep-agents-0 5550/,
    )
    assert.match(await notes(...toSetFlags({ 'agents.replicas': 2 })), /port-forward skep-agents-1 5551:5550/)
  })
})

type RbacRule = { apiGroups: string[]; resources: string[]; verbs: string[]; resourceNames?: string[] }
type Alert = { alert: string; expr: string; annotations: { runbook_url: string } }
