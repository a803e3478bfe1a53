// Tests mutual TLS between replicas: trust, error reporting on both sides, and migration between network key
// and certificates.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { createServer, type TLSSocket, connect as tlsConnect } from 'node:tls'
import { MSG_APP } from '@skep/raft/message.ts'
import {
  CLUSTER_ID,
  credentialsWithKeys,
  NETWORK_KEY,
  OTHER_NETWORK_KEY,
  raftMessageOf,
  type TestMember,
  withMembers,
} from '../tcp.case.ts'
import { clusterCa, replicaPem, untrustedCa } from './certificates.case.ts'
import { type CertificatePems, certificateClientOptions, dnsNamesMatchMember } from './certificates.ts'
import { pskServerOptions } from './psk.ts'
import {
  CA_REMOVAL_GRACE_MS,
  type CertificateConfig,
  type Credentials,
  dialRoutesTo,
  nextRouteIndex,
} from './security.ts'

const certificateOptions = (
  pem: CertificatePems | (() => CertificatePems),
  rejectsNetworkKey = false,
  key = NETWORK_KEY,
): { security: Credentials } => {
  const certificates: CertificateConfig = {
    currentPems: typeof pem === 'function' ? pem : () => pem,
    certificatePort: 0,
    offsetFromReplicaPort: 0,
    rejectsNetworkKey,
  }
  return { security: { ...credentialsWithKeys(key), certificates } }
}

const MEMBER_IDENTITY = { clusterId: CLUSTER_ID, maxClusterVersion: 1, incarnation: 1 }

/** Returns the status text of the connection from `a` to `b`, which shows how it was authenticated. */
const connectionDetail = (a: TestMember, b: TestMember): string => a.peerStatusOf(b.id)?.detail ?? ''
const CONNECTED_BY_CERTIFICATE = 'connected by certificate'

const exchangeMessages = async (a: TestMember, b: TestMember): Promise<void> => {
  const { length } = b.receivedFrames
  a.transport.send(0, b.id, raftMessageOf(MSG_APP, 1))
  await b.waitUntil(() => b.receivedFrames.length > length)
}

test('members that require certificates connect on the replica port, even with different network keys', () =>
  withMembers(
    [
      certificateOptions(replicaPem('r1'), true),
      certificateOptions(replicaPem('r2'), true, OTHER_NETWORK_KEY),
    ],
    async (a, b) => {
      assert.equal(connectionDetail(a!, b!), CONNECTED_BY_CERTIFICATE)
      await exchangeMessages(a!, b!)
      await exchangeMessages(b!, a!)
      assert.deepEqual([a!.transport.rejectedConnections, b!.transport.rejectedConnections], [[], []])
    },
  ))

test('members that accept both keys and certificates connect by key and switch to certificates without rejections', () =>
  withMembers(
    [
      { ...certificateOptions(replicaPem('r1')), keepaliveMs: 50 },
      { ...certificateOptions(replicaPem('r2')), keepaliveMs: 50 },
    ],
    async (a, b) => {
      await a!.waitUntil(() => connectionDetail(a!, b!) === CONNECTED_BY_CERTIFICATE)
      await b!.waitUntil(() => connectionDetail(b!, a!) === CONNECTED_BY_CERTIFICATE)
      await exchangeMessages(a!, b!)
      assert.deepEqual([a!.transport.rejectedConnections, b!.transport.rejectedConnections], [[], []])
    },
  ))

test('members connect if they share at least one authentication method', async () => {
  const kinds = (name: string) => [
    {},
    certificateOptions(replicaPem(name)),
    certificateOptions(replicaPem(name), true),
  ]
  for (const [i, j] of [
    [0, 1],
    [1, 0],
    [1, 2],
    [2, 1],
  ] as const)
    await withMembers([kinds('r1')[i]!, kinds('r2')[j]!], async (a, b) => {
      await exchangeMessages(a!, b!)
      await exchangeMessages(b!, a!)
    })
})

test('a member with only the key is told that the other requires certificates', () =>
  withMembers(
    [{}, certificateOptions(replicaPem('r2'), true)],
    async (a, b) => {
      a!.transport.setPeers([b!.peer])
      await a!.waitUntil(() => a!.peerStatusOf(2)!.state === 'refused')
      assert.match(
        connectionDetail(a!, b!),
        /accepts only certificates, not the network key: set --replica-tls-cert/,
      )
    },
    true,
  ))

const invalidCertificates: readonly [
  what: string,
  mine: CertificatePems,
  its: CertificatePems,
  message: RegExp,
][] = [
  [
    'another CA',
    replicaPem('r1', untrustedCa, [clusterCa]),
    replicaPem('r2'),
    /the certificate for r1 is signed by a CA that is not in --replica-tls-ca/,
  ],
  ['another name', replicaPem('r7'), replicaPem('r2'), /the certificate for r7 is not valid for "r1"/],
  [
    'too old',
    replicaPem('r1', clusterCa, [clusterCa], 5),
    replicaPem('r2'),
    /the certificate for r1 has expired \(/,
  ],
]

for (const [what, mine, its, pattern] of invalidCertificates)
  test(`an invalid certificate (${what}) is rejected and reported on both sides, in both directions`, () =>
    withMembers(
      [certificateOptions(mine, true), certificateOptions(its, true)],
      async (a, b) => {
        const waitForRejection = (m: TestMember, outgoing: boolean): Promise<void> =>
          m.waitUntil(() =>
            m.transport.rejectedConnections.some((r) => r.outgoing === outgoing && pattern.test(r.message)),
          )
        a!.transport.setPeers([b!.peer])
        await waitForRejection(a!, true)
        await waitForRejection(b!, false)
        b!.transport.setPeers([a!.peer])
        await waitForRejection(b!, true)
        await waitForRejection(a!, false)
        assert.deepEqual([a!.peerStatusOf(2)!.connectCount, b!.peerStatusOf(1)!.connectCount], [0, 0])
      },
      true,
    ))

test('with an invalid certificate, members stay connected by key if it is still accepted', () =>
  withMembers(
    [
      { ...certificateOptions(replicaPem('r1', untrustedCa)), keepaliveMs: 50 },
      certificateOptions(replicaPem('r2')),
    ],
    async (a, b) => {
      await a!.waitUntil(() => a!.transport.rejectedConnections.length > 0)
      assert.equal(a!.transport.rejectedConnections[0]!.certificate, true)
      await exchangeMessages(a!, b!)
      assert.equal(connectionDetail(a!, b!), 'connected')
    },
  ))

test("the certificate must match the member ID's known name, not the name in the hello", () =>
  withMembers(
    [
      {
        ...certificateOptions(replicaPem('r3'), true),
        localIdentity: { ...MEMBER_IDENTITY, id: 1, name: 'r3' },
      },
      certificateOptions(replicaPem('r2'), true),
    ],
    async (a, b) => {
      // Replica r3 dials with member ID 1, which the other side knows under the name r1.
      b!.transport.setPeers([{ ...a!.peer, name: 'r1' }])
      a!.transport.setPeers([b!.peer])
      await b!.waitUntil(() =>
        b!.transport.rejectedConnections.some((r) => /r3 is not valid for "r1"/.test(r.message)),
      )
      assert.equal(a!.peerStatusOf(2)!.connectCount, 0)
    },
    true,
  ))

test('certificates and CAs rotate without dropping connections, and removing a CA ends its connections', async () => {
  let aheadMs = 0
  const pems = [replicaPem('r1'), replicaPem('r2')]
  const one = (i: number) => ({
    ...certificateOptions(() => pems[i]!, true),
    keepaliveMs: 50,
    maxMissedKeepalives: 100_000,
  })
  const now = () => performance.now() + aheadMs
  await withMembers([{ ...one(0), now }, one(1)], async (a, b) => {
    const connects = [a!.peerStatusOf(2)!.connectCount, b!.peerStatusOf(1)!.connectCount] as const
    // Standard rotation: trust both CAs everywhere, replace the certificates, then drop the old CA.
    for (const i of [0, 1]) pems[i] = replicaPem(`r${i + 1}`, clusterCa, [clusterCa, untrustedCa])
    for (const i of [0, 1]) pems[i] = replicaPem(`r${i + 1}`, untrustedCa, [clusterCa, untrustedCa])
    await exchangeMessages(a!, b!)
    assert.deepEqual([a!.peerStatusOf(2)!.connectCount, b!.peerStatusOf(1)!.connectCount], connects)
    for (const i of [0, 1]) pems[i] = replicaPem(`r${i + 1}`, untrustedCa)
    await a!.waitUntil(() => a!.peerStatusOf(2)!.connectCount === connects[0] + 3)
    await b!.waitUntil(() => b!.peerStatusOf(1)!.connectCount === connects[1] + 3)
    await exchangeMessages(a!, b!)
    assert.deepEqual([a!.transport.rejectedConnections, b!.transport.rejectedConnections], [[], []])

    // One member stops trusting the current CA. Existing connections last only for the grace period.
    pems[0] = { ...pems[0]!, ca: clusterCa.pair.cert }
    await b!.waitUntil(() => b!.transport.rejectedConnections.length > 0)
    await exchangeMessages(a!, b!)
    aheadMs = CA_REMOVAL_GRACE_MS
    await a!.waitUntil(() => a!.peerStatusOf(2)!.state !== 'connected')
    assert.match(a!.peerStatusOf(2)!.lastError, /CA of the peer certificate|signed by a CA/)
  })
})

test('the key port presents no certificate, because one would admit clients without the key', async () => {
  const both = createServer({
    ...pskServerOptions(credentialsWithKeys(NETWORK_KEY).keys),
    ...clusterCa.issue({ names: ['r1'], days: 1 }),
  })
  const came = once(both, 'secureConnection')
  await new Promise<void>((resolve) => both.listen(0, '127.0.0.1', resolve))
  const { port } = both.address() as { port: number }
  const unauthenticated = tlsConnect({ port, host: '127.0.0.1', rejectUnauthorized: false })
  const [socket] = (await came) as [TLSSocket]
  assert.equal(socket.isSessionReused(), false, 'no network key was presented')
  unauthenticated.destroy()
  both.close()

  await withMembers(
    [certificateOptions(replicaPem('r1'))],
    async (a) => {
      for (const options of [{ rejectUnauthorized: false }, certificateClientOptions(replicaPem('r2'))]) {
        const dialed = tlsConnect({ port: a!.address.port, host: '127.0.0.1', ...options })
        dialed.once('secureConnect', () => assert.fail('the client was admitted without the network key'))
        const [error] = (await once(dialed, 'error')) as [NodeJS.ErrnoException]
        assert.match(error.code!, /HANDSHAKE_FAILURE/)
        assert.deepEqual(dialed.getPeerCertificate() ?? {}, {})
      }
    },
    true,
  )
})

test("a certificate matches the member's name, its pod DNS name or a wildcard for its host, and nothing else", () => {
  const at = (name: string, host = '10.0.0.1') => ({ name, host })
  const pod = 'skep-0.skep.default.svc.cluster.local'
  assert.equal(dnsNamesMatchMember(['r1'], at('r1')), true)
  assert.equal(dnsNamesMatchMember(['r1'], at('R1')), true)
  assert.equal(dnsNamesMatchMember([pod], at('skep-0')), true)
  assert.equal(dnsNamesMatchMember(['*.skep.default.svc.cluster.local'], at('skep-0', pod)), true)
  assert.equal(
    dnsNamesMatchMember(['*.skep.default.svc.cluster.local'], at('skep-0', 'skep-1.skep.default.svc')),
    false,
  )
  assert.equal(dnsNamesMatchMember(['*.skep.default.svc.cluster.local'], at('skep-0')), false)
  assert.equal(dnsNamesMatchMember(['r10', 'x.r1', 'r1x.example', '*'], at('r1')), false)
  assert.equal(dnsNamesMatchMember([], at('r1')), false)
})

test('the ports and authentication methods to dial are ordered by the certificate settings', () => {
  const describeRoutes = (security: Credentials, waitForRejection: number): string =>
    dialRoutesTo(security, { host: 'h', port: 5560 }, waitForRejection)
      .map(({ address, auth }) => `${typeof auth === 'string' ? auth : 'key'} ${address.port}`)
      .join(', ')
  const { keys } = credentialsWithKeys(NETWORK_KEY)
  const certificates = {
    currentPems: () => replicaPem('r1'),
    certificatePort: 5561,
    offsetFromReplicaPort: 1,
    rejectsNetworkKey: false,
  }
  assert.equal(describeRoutes({ keys }, 5561), 'key 5560')
  assert.equal(describeRoutes({ keys, certificates }, 0), 'key 5560, certificate 5560')
  assert.equal(describeRoutes({ keys, certificates }, 5561), 'certificate 5561, key 5560, certificate 5560')
  const alone = { ...certificates, rejectsNetworkKey: true }
  assert.equal(describeRoutes({ keys, certificates: alone }, 0), 'certificate 5560, certificate 5561')
  assert.equal(describeRoutes({ keys, certificates: alone }, 7), 'certificate 7, certificate 5560')

  const byCertificate = dialRoutesTo({ keys, certificates: alone }, { host: 'h', port: 1 }, 0)
  const refused = { wrongKey: false, certificate: true, message: 'too old' }
  assert.equal(nextRouteIndex(byCertificate, 0, refused), -1)
  assert.equal(nextRouteIndex(byCertificate, 0, { ...refused, portRejectsCertificates: true }), 1)
  const routes = dialRoutesTo({ keys, certificates }, { host: 'h', port: 1 }, 2)
  assert.equal(nextRouteIndex(routes, 0, { wrongKey: false, message: 'connection refused' }), 1)
  assert.equal(nextRouteIndex(routes, 1, { wrongKey: false, message: 'connection refused' }), -1)
  assert.equal(nextRouteIndex(routes, 1, { wrongKey: true, message: 'wrong key' }), -1)
  assert.equal(nextRouteIndex(routes, 1, { wrongKey: false, certificate: true, message: 'no keys here' }), 2)
})
