// Tests the objects generated from a spec (as data-driven cases) and drift detection against objects as the
// API server stores them.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Case, runCases } from '@skep/testing/datadriven.ts'
import type { KubeObject } from '../api/clients.ts'
import { withDefaults, withRepository } from '../api/defaults.ts'
import { HASH_ANNOTATION } from '../api/labels.ts'
import type { OwnedObjectDecisions } from '../api/steps.ts'
import type { TrackerBackup, TrackerCluster, TrackerClusterSpec } from '../api/types.ts'
import { backupJobOrCronJob, backupVolume } from './backup.ts'
import { readConfig } from './config.ts'
import { describeDrift } from './drift.ts'
import { buildJob } from './jobs.ts'
import { desiredObjects, type ExistingState, type Generators, withHashAnnotation } from './objects.ts'
import { keysOf } from './secret.ts'
import { volumeTemplateOf } from './statefulset.ts'

const NOW_MS = Date.parse('2026-01-03T12:00:00Z')
const NO_EXISTING_STATE: ExistingState = { volumeTemplate: null, networkKeys: null, certificates: new Map() }
/**
 * Fake key and certificate generators. A fake certificate contains the purpose and names it was issued for.
 */
const GENERATORS: Generators = {
  generateNetworkKey: () => 'k'.repeat(64),
  issueCertificate: (purpose, names, stored) => ({
    ca: stored?.ca ?? `authority of ${purpose}`,
    caKey: stored?.caKey ?? 'its key',
    cert: names.join(' '),
    key: 'a key',
    renewAtMs: NOW_MS + 60 * 86_400_000,
  }),
  nowMs: () => NOW_MS,
}

const cluster = (spec: TrackerClusterSpec, annotations: Record<string, string> = {}): TrackerCluster => ({
  apiVersion: 'skep.dev/v1alpha1',
  kind: 'TrackerCluster',
  metadata: { name: 'demo', namespace: 'ns', uid: 'u-1', generation: 1, resourceVersion: '1', annotations },
  spec,
})

const specOf = (c: Case): TrackerClusterSpec => JSON.parse(c.input === '' ? '{}' : c.input)

const decisionsOf = (c: Case): OwnedObjectDecisions => {
  const size = Number(c.options.get('size') ?? 3)
  return {
    bootstrap: c.options.get('bootstrap') === 'create' ? 'create' : 'join',
    clusterID: c.options.get('id') ?? null,
    replicas: Number(c.options.get('replicas') ?? size),
    size,
    targets: (c.options.get('targets') ?? '')
      .split(',')
      .filter((t) => t !== '')
      .map(Number),
    multicast: c.input.includes('"multicast"'),
    xdp: true,
    tls: withDefaults(specOf(c), '').tls.mode,
    replicaTls: withDefaults(specOf(c), '').replicaTls.mode,
    replicaSecret: withDefaults(specOf(c), '').replicaTls.secretName ?? 'demo-replica-tls',
    startPods: c.options.get('start') !== 'no',
  }
}

/** Flattens an object to one line per leaf, such as `spec.ports[0].name udp`. */
const flat = (value: unknown, path = ''): string[] => {
  if (Array.isArray(value) && value.every((v) => typeof v !== 'object'))
    return [`${path} [${value.map((v) => JSON.stringify(v)).join(' ')}]`]
  if (Array.isArray(value)) return value.flatMap((v, i) => flat(v, `${path}[${i}]`))
  if (typeof value === 'object' && value !== null)
    return Object.entries(value).flatMap(([key, v]) =>
      flat(v, path === '' ? key : /^[\w-]+(\.json)?$/.test(key) ? `${path}.${key}` : `${path}[${key}]`),
    )
  const text = String(value)
  return text.startsWith('{') ? flat(JSON.parse(text), path) : [`${path} ${text}`]
}

const show = (object: KubeObject, under: string): string =>
  flat(object)
    .filter(
      (line) =>
        !line.includes(HASH_ANNOTATION) &&
        (under === '' ? !line.startsWith('metadata.') : line.startsWith(under)),
    )
    .map((line) => line.slice(under.length).replace(/^\./, ''))
    .join('\n')

test('specs produce the objects in testdata/objects.txt', async () => {
  await runCases(new URL('./testdata/objects.txt', import.meta.url), (c) => {
    const { spec: given } = withRepository({ spec: specOf(c) }, 'registry.example/skep')
    const resource = cluster(
      given,
      c.options.has('restart') ? { 'skep.dev/restart': c.options.get('restart')! } : {},
    )
    const s = withDefaults(given, '0.4.0')
    const objects = desiredObjects(resource, s, decisionsOf(c), NO_EXISTING_STATE, GENERATORS)
    if (c.command === 'list') return objects.map((o) => `${o.kind} ${o.metadata.name}`).join('\n')
    if (c.command === 'job') {
      const [purpose, ordinal] = [c.args[0] as 'restore' | 'recover' | 'purge', Number(c.args[1])]
      const source =
        purpose === 'restore' ? { claimName: 'backups', file: 'demo-20261121T140501Z.skep' } : null
      return show(buildJob(resource, s, purpose, ordinal, source), c.options.get('under') ?? '')
    }
    if (c.command === 'backup') {
      const backup = {
        apiVersion: 'skep.dev/v1alpha1',
        kind: 'TrackerBackup',
        metadata: { ...resource.metadata, name: 'nightly' },
        spec: given as unknown as TrackerBackup['spec'],
      } satisfies TrackerBackup
      const generated = [
        backupVolume(backup),
        backupJobOrCronJob(backup, cluster({}), withDefaults(given, '0.4.0'), 3),
      ]
      return generated
        .flatMap((o) =>
          o === null ? [] : [`${o.kind} ${o.metadata.name}`, show(o, c.options.get('under') ?? '')],
        )
        .join('\n')
    }
    const [kind, name] = c.args
    const found = objects.find((o) => o.kind === kind && (name === undefined || o.metadata.name === name))
    return found === undefined ? 'none' : show(found, c.options.get('under') ?? '')
  })
})

test('the pod template depends on the options, but not on cluster size or bootstrap mode', () => {
  const of = (spec: TrackerClusterSpec, decisions: Partial<OwnedObjectDecisions> = {}): string => {
    const all = {
      bootstrap: 'join',
      clusterID: 'c',
      replicas: 3,
      size: 3,
      targets: [],
      multicast: false,
      xdp: false,
      tls: 'off',
      replicaTls: 'off',
      replicaSecret: '',
      startPods: true,
      ...decisions,
    } as const
    const objects = desiredObjects(cluster(spec), withDefaults(spec, '1'), all, NO_EXISTING_STATE, GENERATORS)
    return JSON.stringify(
      (objects.find((o) => o.kind === 'StatefulSet')!.spec as { template: object }).template,
    )
  }
  assert.equal(of({}), of({}, { bootstrap: 'create', clusterID: null, size: 1, replicas: 1 }))
  assert.equal(of({ maxVoters: 3, replicas: 9 }), of({ maxVoters: 5 }))
  assert.notEqual(of({}), of({ keepalive: '500ms' }))
})

test('an existing volume claim template is never changed', () => {
  const spec: TrackerClusterSpec = { storage: { size: '8Gi', className: 'fast' } }
  const decisions: OwnedObjectDecisions = {
    bootstrap: 'join',
    clusterID: 'c',
    replicas: 3,
    size: 3,
    targets: [],
    multicast: false,
    xdp: false,
    tls: 'off',
    replicaTls: 'off',
    replicaSecret: '',
    startPods: true,
  }
  const before = desiredObjects(
    cluster({ storage: { size: '2Gi' } }),
    withDefaults({ storage: { size: '2Gi' } }, '1'),
    decisions,
    NO_EXISTING_STATE,
    GENERATORS,
  ).find((o) => o.kind === 'StatefulSet')!
  const there = { ...NO_EXISTING_STATE, volumeTemplate: volumeTemplateOf(before) }
  const after = desiredObjects(cluster(spec), withDefaults(spec, '1'), decisions, there, GENERATORS).find(
    (o) => o.kind === 'StatefulSet',
  )!
  assert.deepEqual(
    (after.spec as { volumeClaimTemplates: unknown }).volumeClaimTemplates,
    (before.spec as { volumeClaimTemplates: unknown }).volumeClaimTemplates,
  )
})

test('network keys round-trip through a Secret and do not affect its hash annotation', () => {
  const keys = { keyLines: ['a'.repeat(64), 'b'.repeat(64)], rotationRequest: 'r1', phase: 'Adding' } as const
  const objects = (
    k: typeof keys | { keyLines: string[]; rotationRequest: string; phase: 'Adding' },
  ): KubeObject =>
    desiredObjects(
      cluster({}),
      withDefaults({}, '1'),
      {
        bootstrap: 'join',
        clusterID: null,
        replicas: 1,
        size: 1,
        targets: [],
        multicast: false,
        xdp: false,
        tls: 'off',
        replicaTls: 'off',
        replicaSecret: '',
        startPods: true,
      },
      { ...NO_EXISTING_STATE, networkKeys: k },
      GENERATORS,
    ).find((o) => o.kind === 'Secret')!
  assert.deepEqual(keysOf(objects(keys), 'network.key'), keys)
  assert.equal(
    objects(keys).metadata.annotations?.[HASH_ANNOTATION],
    objects({ ...keys, keyLines: ['c'.repeat(64)] }).metadata.annotations?.[HASH_ANNOTATION],
  )
})

test('an unrecognized bootstrap mode in the ConfigMap is read as join, so no new cluster is created', () => {
  const object = (data: Record<string, string>): KubeObject => ({
    apiVersion: 'v1',
    kind: 'ConfigMap',
    metadata: { name: 'x' },
    data,
  })
  assert.deepEqual(readConfig(object({ birth: 'create' })), { bootstrap: 'create', clusterID: null })
  for (const data of [{}, { birth: 'Create' }, { birth: '' }] as Record<string, string>[])
    assert.equal(readConfig(object(data)).bootstrap, 'join')
})

test('drift detection ignores server defaults and normalized quantities, but reports changed or removed fields', () => {
  const desired = withHashAnnotation({
    apiVersion: 'apps/v1',
    kind: 'StatefulSet',
    metadata: { name: 'x', labels: { a: '1' } },
    spec: {
      replicas: 0,
      list: [{ name: 'p', port: 1 }],
      none: [],
      resources: { requests: { cpu: '1000m', memory: '1024Mi' } },
    },
  })
  const stored = {
    ...desired,
    metadata: { ...desired.metadata, resourceVersion: '7', labels: { a: '1', theirs: '2' } },
    spec: {
      replicas: 0,
      list: [{ name: 'p', port: 1, protocol: 'TCP' }],
      resources: { requests: { cpu: '1', memory: '1Gi' } },
      added: true,
    },
  }
  assert.equal(describeDrift(desired, stored), null)
  const changed = (spec: object): KubeObject => ({ ...stored, spec: { ...stored.spec, ...spec } })
  assert.equal(describeDrift(desired, changed({ replicas: 2 })), 'spec.replicas')
  assert.equal(describeDrift(desired, changed({ list: [...stored.spec.list, { name: 'q' }] })), 'spec.list')
  assert.equal(describeDrift(desired, changed({ list: [{ name: 'p', port: 2 }] })), 'spec.list[0].port')
  assert.equal(
    describeDrift(desired, changed({ resources: { requests: { cpu: '2', memory: '1Gi' } } })),
    'spec.resources.requests.cpu',
  )
  assert.match(
    describeDrift(withHashAnnotation({ ...desired, spec: {} }), stored) ?? '',
    /skep\.dev\/desired/,
  )
})
