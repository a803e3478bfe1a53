// Tests the decisions of the CSI node plugin.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { Torrent, TorrentStatus } from '../../api/types.ts'
import { revisionOf } from './source.ts'
import { explainWait, torrentNameOf, volumeNameOf, wantedInfoHashOf } from './volume.ts'

const POD_INFO = { 'csi.storage.k8s.io/pod.namespace': 'ml', 'csi.storage.k8s.io/pod.name': 'reader' }

test("a volume must be read-only and name one Torrent of the pod's namespace", () => {
  const attributes = { ...POD_INFO, torrent: 'model.v2', version: '1' }
  assert.deepEqual(torrentNameOf(attributes, true), { namespace: 'ml', name: 'model.v2', version: '1' })
  assert.match(String(torrentNameOf(attributes, false)), /readOnly: true/)
  assert.match(String(torrentNameOf({ ...attributes, namespace: 'other' }, true)), /namespace is unknown/)
  for (const invalid of [POD_INFO, { torrent: 'model' }, { ...POD_INFO, torrent: 'other/model' }])
    assert.match(String(torrentNameOf(invalid, true)), /must be the name of a Torrent/)
})

test("no name leaves the directory of the pod's namespace", async () => {
  const names = fc.string({ unit: fc.constantFrom('.', '/', 'a', '\n', '%2f'), maxLength: 5 })
  await fc.assert(
    fc.property(names, (torrent) => {
      const found = torrentNameOf({ ...POD_INFO, torrent }, true)
      return typeof found === 'string' || /^a[a.]*$/.test(found.name)
    }),
  )
})

test('a volume is named after its pod and its name in the pod', () => {
  assert.equal(
    volumeNameOf('/var/lib/kubelet/pods/1f-2e/volumes/kubernetes.io~csi/my-data/mount'),
    '1f-2e_my-data',
  )
  for (const path of ['/etc', '/var/lib/kubelet/pods/../volumes/kubernetes.io~csi/data/mount'])
    assert.throws(() => volumeNameOf(path), /is not the path of a pod's inline volume/)
})

test("a waiting pod learns its own node's failure, or else the state of the Torrent", () => {
  const explain = (status: object, isAssigned = true): string =>
    explainWait({ status: status as TorrentStatus } as Torrent, 'a', isAssigned).message
  const status = { progress: '42%', conditions: [{ reason: 'Fetching', message: 'b is fetching' }] }
  const failure = { reason: 'DiskFull', message: 'no space' }
  assert.match(explain({}, false), /no operator has reconciled it/)
  assert.equal(explain(status, false), 'is not complete on a (Fetching, 42%): b is fetching')
  assert.match(explain({ ...status, failures: [{ node: 'b', ...failure }] }), /b is fetching/)
  assert.match(explain({ ...status, failures: [{ node: 'a', ...failure }] }), /DiskFull.*no space/)
  assert.match(explain({ ...status, infoHash: 'x' }, false), /is not assigned to a/)
  const unavailable = { node: 'a', reason: 'AgentUnavailable', message: 'the pod is Pending' }
  assert.match(explain({ ...status, infoHash: 'x', failures: [unavailable] }, false), /AgentUnavailable/)
})

test('a volume names a version by spec.version or info-hash, and its pod learns why it has to wait', () => {
  const versions = [
    { version: 'v2', infoHash: 'b' },
    { version: 'v1', infoHash: 'a' },
  ]
  const torrent = {
    spec: { source: {}, version: 'v3' },
    status: { infoHash: 'b', versions },
  } as unknown as Torrent
  const infoHashes = [undefined, 'v1', 'a', 'v3'].map((version) => wantedInfoHashOf(torrent, version))
  assert.deepEqual(infoHashes, ['b', 'a', 'a', undefined])
  assert.equal(wantedInfoHashOf(null, 'a'), undefined)
  const reasonFor = (version: string): string => explainWait(torrent, 'node', true, version).reason
  for (const coming of ['v2', 'b', 'v3']) assert.equal(reasonFor(coming), 'Pending')
  for (const gone of ['v1', 'a', 'typo']) assert.equal(reasonFor(gone), 'VersionNotFound')
})

test('a pod that names a reused spec.version waits for the new source, and an empty version names none', () => {
  const specOf = (url: string) => ({ version: 'v1', source: { urls: [url] } })
  const versions = [
    { version: 'v2', revision: 'other', infoHash: 'b' },
    { version: 'v1', revision: revisionOf(specOf('http://o/old')), infoHash: 'a' },
  ]
  const torrentOf = (url: string) =>
    ({ spec: specOf(url), status: { infoHash: 'b', versions } }) as unknown as Torrent
  assert.equal(wantedInfoHashOf(torrentOf('http://o/old'), 'v1'), 'a')
  assert.equal(wantedInfoHashOf(torrentOf('http://o/new'), 'v1'), undefined)
  assert.equal(explainWait(torrentOf('http://o/new'), 'node', true, 'v1').reason, 'Pending')
  assert.equal(wantedInfoHashOf(torrentOf('http://o/new'), ''), 'b')
})
