// Tests the chart as rendered Helm chart 3 and Helm 4: the default objects and permissions, the effect of
// values, and the rejection of invalid values.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { before, describe, test } from 'node:test'
import { promisify } from 'node:util'
import { requireKubeTools } from '@skep/testing/tools/kube.ts'
import {
  CHART_DIR,
  findOutdatedFiles,
  RENDERED_FOLDERS,
  ROOT,
  renderFilesWithHelm,
} from '../../tools/chart/generate.ts'
import { renderChart } from '../../tools/chart/manifests.ts'
import { type Manifest, parseYamlDocuments } from '../../tools/chart/yaml.ts'

const run = promisify(execFile)
const { helm3, helm4, kubectl } = await requireKubeTools()

const set = (values: Record<string, string | number | boolean>): string[] =>
  Object.entries(values).flatMap(([name, value]) => ['--set', `${name}=${value}`])
/** The chart has no default image repository. */
const IMAGE = ['--set', 'image.repository=registry.example/skep']
const objects = async (...args: string[]): Promise<Manifest[]> =>
  parseYamlDocuments(await renderChart(helm4, CHART_DIR, [...IMAGE, '--namespace', 'ns', ...args]))
const one = (all: readonly Manifest[], kind: string, name?: string): Manifest => {
  const found = all.filter((o) => o.kind === kind && (name === undefined || o.metadata.name === name))
  assert.equal(
    found.length,
    1,
    `expected one ${kind} ${name ?? ''}, found ${found.map((o) => o.metadata.name)}`,
  )
  return found[0]!
}
const at = (object: unknown, path: string): unknown =>
  path.split('.').reduce<unknown>((o, name) => (o as Record<string, unknown> | undefined)?.[name], object)
const isHook = (o: Manifest): boolean => o.metadata.annotations?.['helm.sh/hook'] !== undefined

describe('Helm chart', () => {
  let standard: Manifest[]
  before(async () => {
    standard = await objects()
  })

  test('passes strict lint and renders identically with Helm 3 and Helm 4', async () => {
    for (const helm of [helm4, helm3])
      await run(helm, ['lint', '--strict', '--kube-version', '1.35.0', CHART_DIR])
    const everything = [
      ...set({ 'ingress.enabled': true, 'ingress.hosts[0]': 'a.example', 'gateway.enabled': true }),
      ...set({ 'gateway.parentRefs[0].name': 'g', 'cluster.services.http.trustedProxies[0]': '10.0.0.0/8' }),
      ...set({ 'serviceMonitor.enabled': true, 'prometheusRule.enabled': true, 'dashboard.enabled': true }),
      ...set({ 'agents.replicas': 1 }),
    ]
    for (const args of [[], everything])
      assert.deepEqual(
        parseYamlDocuments(await renderChart(helm3, CHART_DIR, [...IMAGE, ...args])),
        parseYamlDocuments(await renderChart(helm4, CHART_DIR, [...IMAGE, ...args])),
      )
  })

  test('manifests/ matches the rendered chart (npm run generate -- manifests) and builds with kustomize', async () => {
    assert.deepEqual(findOutdatedFiles(await renderFilesWithHelm(helm4), RENDERED_FOLDERS), [])
    const built = await run(kubectl, ['kustomize', join(ROOT, 'manifests/base')], { maxBuffer: 1 << 24 })
    const kinds = parseYamlDocuments(built.stdout).map((o) => o.kind)
    assert.equal(kinds.filter((k) => k === 'CustomResourceDefinition').length, 3)
    assert.ok(kinds.includes('Deployment') && kinds.includes('Namespace'))
    for (const sample of ['one', 'three', 'autoscaled']) {
      const { stdout } = await run(kubectl, ['kustomize', join(ROOT, 'manifests/samples', sample)])
      one(parseYamlDocuments(stdout), 'TrackerCluster')
    }
  })

  test('a default install has three replicas and omits unset fields', () => {
    assert.deepEqual(one(standard, 'TrackerCluster', 'skep').spec, {
      allowPrivate: 'auto',
      image: { pullPolicy: 'IfNotPresent', repository: 'registry.example/skep', tag: '0.4.0' },
      multicast: { enabled: false },
      replicas: 3,
      services: {
        http: { port: 8168, type: 'LoadBalancer' },
        perReplica: { enabled: false },
        udp: { port: 6969, type: 'LoadBalancer' },
      },
      storage: { retention: 'Retain', size: '2Gi' },
    })
  })

  test('values map to the TrackerCluster fields of the same name', async () => {
    const all = await objects(
      ...set({ 'image.repository': 'localhost/skep', 'image.tag': 'dev', 'image.pullPolicy': 'Never' }),
      ...set({ 'cluster.name': 'hive', 'cluster.replicas': 5, 'cluster.allowPrivate': 'on' }),
      ...set({ 'cluster.services.udp.type': 'NodePort', 'cluster.services.udp.nodePort': 30069 }),
      ...set({ 'cluster.services.http.type': 'ClusterIP', 'cluster.storage.size': '1Gi' }),
      ...set({ 'cluster.hibernated': false, 'cluster.autoscaling.max': 7, 'cluster.pod.drainSeconds': 0 }),
    )
    const cluster = one(all, 'TrackerCluster', 'hive')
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
    for (const [path, value] of Object.entries(expected)) assert.deepEqual(at(cluster, path), value, path)
    const images = JSON.stringify(all).match(/localhost\/skep:dev/g)
    assert.equal(images?.length, all.filter((o) => ['Deployment', 'Job', 'Pod'].includes(o.kind)).length)
    assert.equal((await objects(...set({ 'cluster.allowPrivate': 'true' }))).length, standard.length)
  })

  test('certificates come from the operator or cert-manager, and the chart renders no Secret', async () => {
    const spec = async (values: Record<string, string | boolean>): Promise<unknown> =>
      at(one(await objects(...set(values)), 'TrackerCluster'), 'spec')
    const own = await spec({ 'cluster.tls.mode': 'required', 'cluster.passkeys': 'off' })
    assert.deepEqual([at(own, 'tls'), at(own, 'passkeys')], [{ mode: 'required' }, 'off'])
    // YAML parses an unquoted `off` as false.
    assert.equal(at(await spec({ 'cluster.tickets': false }), 'tickets'), 'off')
    for (const name of ['timeoutSeconds', 'patienceSeconds'])
      assert.match(JSON.stringify(await objects(...set({ [`tests.${name}`]: 7 }))), /"--\w+=7"/)
    const bare = await spec({ 'cluster.tls.mode': false, 'cluster.passkeys': false })
    assert.deepEqual([at(bare, 'tls'), at(bare, 'passkeys')], [{ mode: 'off' }, 'off'])
    const all = await objects(
      ...set({ 'certManager.issuerRef.name': 'public', 'certManager.dnsNames[0]': 'tracker.example' }),
      ...set({ 'certManager.replicaIssuerRef.name': 'inner', 'cluster.name': 'hive' }),
    )
    const cluster = one(all, 'TrackerCluster')
    assert.deepEqual(at(cluster, 'spec.tls'), { secretName: 'hive-certificate' })
    const replicas = { secretName: 'hive-replica-certificate' }
    assert.deepEqual(at(cluster, 'spec.replicaTls'), replicas)
    const certificates = all.filter((o) => o.kind === 'Certificate')
    assert.deepEqual(
      certificates.map((o) => [at(o, 'spec.secretName'), at(o, 'spec.dnsNames')]),
      [
        ['hive-certificate', ['tracker.example']],
        ['hive-replica-certificate', ['*.hive-replicas.ns.svc']],
      ],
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
      ['serviceAccount.create', false, /serviceAccount.name/],
      ['certManager.issuerRef.name', 'a', /certManager.dnsNames/],
      ['cluster.tls.secretName=a,certManager.dnsNames[0]=b,certManager.issuerRef.name', 'c', /one of them/],
      [
        'certManager.dnsNames[0]=b,certManager.replicaIssuerRef.name=a,certManager.issuerRef.name',
        'a',
        /must differ from issuerRef/,
      ],
      ['agents.replicas=1,cluster.create', false, /agents require this release's cluster/],
    ] as const)
      for (const helm of [helm4, helm3])
        await assert.rejects(renderChart(helm, CHART_DIR, [...IMAGE, ...set({ [name]: value })]), message)
    for (const helm of [helm4, helm3])
      await assert.rejects(
        renderChart(helm, CHART_DIR),
        /image.repository is empty: no public Skep image.*docs\/kubernetes\/install.md/,
      )
  })

  test('every pod has a restricted security context', async () => {
    const all = await objects(...set({ 'agents.replicas': 2 }))
    const pods = all.flatMap((o) => {
      const spec = o.kind === 'Pod' ? o.spec : at(o, 'spec.template.spec')
      return spec === undefined ? [] : [{ name: `${o.kind} ${o.metadata.name}`, spec }]
    })
    assert.deepEqual(pods.map((p) => p.name).sort(), [
      'Deployment skep-operator',
      'Job skep-crds',
      'Job skep-delete',
      'Pod skep-announce',
      'StatefulSet skep-agents',
    ])
    for (const { name, spec } of pods) {
      const text = JSON.stringify(spec)
      assert.equal(at(spec, 'securityContext.runAsNonRoot'), true, name)
      assert.equal(at(spec, 'securityContext.seccompProfile.type'), 'RuntimeDefault', name)
      for (const c of at(spec, 'containers') as unknown[])
        assert.deepEqual(
          at(c, 'securityContext'),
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
    const all = await objects(
      ...set({ 'agents.replicas': 2, 'cluster.name': 'hive', 'cluster.services.udp.port': 80 }),
      ...set({ 'agents.storage.size': '1Ti', 'agents.storage.className': 'fast', 'agents.limits.up': '5MB' }),
      ...set({
        'networkPolicy.clientsFrom[0].podSelector.matchLabels.a': 'b',
        'serviceMonitor.enabled': true,
      }),
    )
    assert.deepEqual(
      agents(all).map((o) => o.kind),
      ['NetworkPolicy', 'Service', 'StatefulSet', 'PodMonitor'],
    )
    const stateful = one(all, 'StatefulSet', 'hive-agents')
    const args = at(stateful, 'spec.template.spec.containers.0.args') as string[]
    for (const arg of ['--tracker=udp://hive-udp.ns:80/announce', '--max-up=5MB', '--dht=off'])
      assert.ok(args.includes(arg), `${arg} in ${args}`)
    assert.deepEqual(at(stateful, 'spec.volumeClaimTemplates.0.spec'), {
      accessModes: ['ReadWriteOnce'],
      storageClassName: 'fast',
      resources: { requests: { storage: '1Ti' } },
    })
    // Agents on a cluster that requires TLS and passkeys.
    await assert.rejects(
      objects(...set({ 'agents.replicas': 1, 'cluster.passkeys': 'required' })),
      /skep ctl keys add/,
    )
    const secure = await objects(
      ...set({ 'agents.replicas': 1, 'cluster.passkeys': 'required', 'agents.clientKeySecret': 'key' }),
      ...set({ 'cluster.tls.mode': 'required' }),
    )
    const pod = at(one(secure, 'StatefulSet'), 'spec.template.spec')
    for (const arg of [
      '--tracker=https://skep-http.ns:8168/announce',
      '--ca=/etc/skep-ca/ca.crt',
      '--client-key-file=/etc/skep-client-key/client.key',
    ])
      assert.ok((at(pod, 'containers.0.args') as string[]).includes(arg), arg)
    assert.deepEqual(
      (at(pod, 'volumes') as unknown[]).map((v) => [at(v, 'secret.secretName'), at(v, 'secret.items.0.key')]),
      [
        ['skep-tls', 'ca.crt'],
        ['key', 'client.key'],
      ],
    )
    // When the NetworkPolicy restricts clients, the agents are still allowed.
    const labels = at(stateful, 'spec.selector.matchLabels')
    const clients = at(one(all, 'NetworkPolicy', 'hive-replicas'), 'spec.ingress.0.from')
    assert.deepEqual(clients, [
      { podSelector: { matchLabels: { a: 'b' } } },
      { podSelector: { matchLabels: labels } },
    ])
    assert.deepEqual(at(one(all, 'NetworkPolicy', 'hive-agents'), 'spec.ingress.0'), {
      ports: [{ protocol: 'TCP', port: 'peers' }],
    })
  })

  test('every RBAC rule is documented in docs/kubernetes/rbac.md', () => {
    const docs = readFileSync(join(ROOT, 'docs/kubernetes/rbac.md'), 'utf8')
    const roles = standard.filter((o) => o.kind === 'ClusterRole' || o.kind === 'Role')
    const rules = roles.flatMap((o) => (o.rules as Rule[]).map((rule) => ({ of: o.metadata.name, ...rule })))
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
      if (['secrets', 'statefulsets', 'trackerclusters', 'configmaps'].some((r) => resources.includes(r)))
        assert.ok(!verbs.includes('delete'), `delete ${resources}`)
  })

  test('a namespace-scoped install has no cluster-scoped objects', async () => {
    const all = await objects(
      ...set({ 'operator.scope': 'namespace', 'rbac.aggregate': false, 'crds.upgrade': false }),
    )
    assert.deepEqual(
      all.filter((o) => o.kind.startsWith('Cluster')).map((o) => o.metadata.name),
      [],
    )
    assert.deepEqual(
      all.filter((o) => o.metadata.namespace !== 'ns').map((o) => o.kind),
      [],
    )
    assert.match(JSON.stringify(one(all, 'Deployment')), /"--namespaces=ns"/)
    const two = await objects(
      ...set({ 'operator.scope': 'namespace', 'operator.namespaces[0]': 'a', 'operator.namespaces[1]': 'b' }),
      ...set({ 'cluster.create': false }),
    )
    const roles = two.filter((o) => o.kind === 'RoleBinding' && o.metadata.name === 'skep-operator')
    assert.deepEqual(
      roles.map((o) => o.metadata.namespace),
      ['a', 'b'],
    )
  })

  test('selectors use only immutable labels', () => {
    const selectors = standard.flatMap((o) => {
      const selector = at(o, 'spec.selector.matchLabels') ?? (o.kind === 'Service' && at(o, 'spec.selector'))
      return selector ? [selector] : []
    })
    assert.equal(selectors.length, 3)
    for (const selector of selectors)
      assert.deepEqual(selector, {
        'app.kubernetes.io/name': 'skep-operator',
        'app.kubernetes.io/instance': 'skep',
      })
  })

  test('hooks update the CRDs before an upgrade and delete the cluster before an uninstall', () => {
    const files = at(one(standard, 'ConfigMap', 'skep-crds'), 'data') as Record<string, string>
    const names = Object.values(files).map((text) => (JSON.parse(text) as Manifest).metadata.name)
    const rule = (one(standard, 'ClusterRole', 'ns-skep-crds').rules as Rule[]).find((r) =>
      r.verbs.includes('patch'),
    )
    assert.deepEqual([...names].sort(), [...(rule?.resourceNames ?? [])].sort())
    const hooks = standard.filter(isHook).map((o) => [o.kind, o.metadata.annotations?.['helm.sh/hook']])
    assert.deepEqual(
      hooks.filter(([kind]) => kind === 'Job'),
      [
        ['Job', 'pre-upgrade'],
        ['Job', 'pre-delete'],
      ],
    )
  })

  test('the Ingress and the Gateway route only /announce and /scrape', async () => {
    const proxies = set({ 'cluster.services.http.trustedProxies[0]': '10.0.0.0/8', 'cluster.name': 'hive' })
    const ingress = await objects(
      ...proxies,
      ...set({ 'ingress.enabled': true, 'ingress.hosts[0]': 'tracker.example', 'ingress.tlsSecret': 'tls' }),
    )
    const rules = at(one(ingress, 'Ingress', 'hive'), 'spec.rules') as {
      host: string
      http: { paths: unknown[] }
    }[]
    assert.deepEqual(
      rules.flatMap((r) => r.http.paths.map((p) => [r.host, at(p, 'path'), at(p, 'backend.service.name')])),
      ['/announce', '/scrape'].map((path) => ['tracker.example', path, 'hive-http']),
    )
    const gateway = await objects(
      ...proxies,
      ...set({
        'gateway.enabled': true,
        'gateway.parentRefs[0].name': 'public',
        'cluster.services.http.port': 80,
      }),
    )
    const route = one(gateway, 'HTTPRoute', 'hive')
    assert.deepEqual(at(route, 'spec.rules'), [
      {
        matches: ['/announce', '/scrape'].map((value) => ({ path: { type: 'Exact', value } })),
        backendRefs: [{ name: 'hive-http', port: 80 }],
      },
    ])
  })

  test('the NetworkPolicy limits internal ports to replicas and the operator', async () => {
    const ingress = at(one(standard, 'NetworkPolicy', 'skep-replicas'), 'spec.ingress') as {
      ports: { port: number | string }[]
      from?: unknown[]
    }[]
    assert.deepEqual(
      ingress.map(({ ports, from }) => [ports.map((p) => p.port), from?.length ?? 'all']),
      [
        [['udp', 'http'], 'all'],
        [[5560, 5561], 1],
        [[8169], 2],
      ],
    )
    // Pods on the host network can be matched only by node CIDR. Without one, the rules must allow all
    // sources.
    const senders = async (...args: string[]): Promise<unknown[]> =>
      (at(one(await objects(...args), 'NetworkPolicy', 'skep-replicas'), 'spec.ingress') as Manifest[]).map(
        (rule) => (rule as unknown as { from?: unknown[] }).from?.length ?? 'all',
      )
    const multicast = set({ 'cluster.multicast.enabled': true })
    assert.deepEqual(await senders(...multicast), ['all', 'all', 'all'])
    const nodes = set({ 'networkPolicy.nodes[0]': '10.0.0.0/16' })
    assert.deepEqual(await senders(...multicast, ...nodes), ['all', 2, 3])
    assert.deepEqual(await senders(...nodes), ['all', 2, 3])
    const without = await objects(...set({ 'networkPolicy.enabled': false }))
    assert.equal(without.filter((o) => o.kind === 'NetworkPolicy').length, 0)
  })

  test('renders the monitoring resources, and every alert has a runbook', async () => {
    const all = await objects(
      ...set({ 'serviceMonitor.enabled': true, 'prometheusRule.enabled': true, 'dashboard.enabled': true }),
      ...set({ 'prometheusRule.runbooks': 'https://runbooks.example/page' }),
    )
    const groups = at(one(all, 'PrometheusRule'), 'spec.groups') as { rules: Alert[] }[]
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
    JSON.parse(at(one(all, 'ConfigMap', 'skep-dashboard'), 'data')!['skep.json' as never])
    assert.equal(all.filter((o) => o.kind === 'ServiceMonitor').length, 2)
    assert.deepEqual(at(one(all, 'PodMonitor'), 'spec.podMetricsEndpoints.0.port'), 'sidecar')
  })

  test('the notes show the announce URLs and the web UI addresses', async () => {
    const env = { ...process.env, KUBECONFIG: '/nonexistent' }
    const notes = async (...args: string[]): Promise<string> => {
      const dry = ['install', 'skep', CHART_DIR, '--dry-run=client', '--namespace', 'ns', ...IMAGE, ...args]
      return (await run(helm4, dry, { env, maxBuffer: 1 << 24 })).stdout.split('\nNOTES:\n')[1]!
    }
    assert.match(await notes(), /udp:\/\/ADDRESS:6969[\s\S]*get service skep-udp/)
    const node = set({ 'cluster.services.udp.type': 'NodePort', 'cluster.services.udp.nodePort': 30069 })
    assert.match(await notes(...node), /udp:\/\/NODE:30069/)
    assert.match(
      await notes(...set({ 'cluster.services.http.type': 'ClusterIP' })),
      /http:\/\/skep-http.ns:8168\/announce/,
    )
    assert.match(await notes(), /each URL in its own tier/)
    assert.doesNotMatch(await notes(), /deprecated/)
    const old = set({ 'cluster.tickets': 'required', 'tests.patienceSeconds': 7 })
    assert.match(
      await notes(...old),
      /Clients need a passkey.*cluster.tickets is deprecated.*Use cluster.passkeys.*Use tests.timeoutSeconds/s,
    )
    assert.doesNotMatch(await notes(...old, ...set({ 'cluster.passkeys': false })), /Clients need a passkey/)
    const own = await notes(...set({ 'cluster.services.perReplica.enabled': true, 'cluster.replicas': 2 }))
    for (const name of ['skep-udp-0', 'skep-udp-1', 'skep-http-0', 'skep-http-1'])
      assert.match(own, new RegExp(`get service ${name} `))
    assert.match(await notes(...set({ 'cluster.create': false })), /does not create a TrackerCluster/)
    const closed = await notes(...set({ 'cluster.tls.mode': 'required', 'cluster.passkeys': 'required' }))
    assert.match(closed, /https:\/\/ADDRESS:8168[\s\S]*ctl passkeys add/)
    assert.match(await notes(...set({ 'cluster.multicast.enabled': true })), /skep discover/)
    const xdp = set({ 'cluster.hostNetwork': true, 'cluster.xdp.interface': 'eth0' })
    assert.match(await notes(...xdp), /interface eth0 bypass the node's firewall/)
    assert.doesNotMatch(await notes(), /skep discover/)
    assert.match(await notes(), /port-forward service\/skep-http 8168\s+http:\/\/localhost:8168\/app/)
    const paired = { 'cluster.tls.mode': 'optional', 'agents.replicas': 1 }
    assert.match(
      await notes(...set(paired)),
      /https:\/\/ADDRESS:8168\/app[\s\S]*port-forward skep-agents-0 5550/,
    )
    const relayed = { ...paired, 'agents.clientKeySecret': 'key' }
    assert.match(await notes(...set(relayed)), /https:\/\/ADDRESS:8168\/agents/)
  })
})

type Rule = { apiGroups: string[]; resources: string[]; verbs: string[]; resourceNames?: string[] }
type Alert = { alert: string; expr: string; annotations: { runbook_url: string } }
