// Tests role-based authorization by making every call over a socket with a token of each role.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { Code, ConnectError } from '@connectrpc/connect'
import { Cluster, State } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { type ClusterClient, clusterClient } from '../../commands/ctl/common/client.ts'
import { type ControlledReplica, clusterRoutes } from '../control/cluster.ts'
import { RUNNING_STUBS } from '../control/fixture.case.ts'
import { startControlServer } from '../control/server.ts'
import { hasRole, METHOD_RULES, ROLES, type Role } from './roles.ts'
import { digestOf, type StoredToken, Tokens } from './tokens.ts'

test('every method of the service has a required role', () => {
  assert.deepEqual(Object.keys(METHOD_RULES).sort(), Cluster.methods.map((method) => method.localName).sort())
})

/** A replica that is not a cluster member, so that authorized calls have no effect. */
const REPLICA: ControlledReplica = {
  status: async () => ({ name: 'r0', state: State.SERVING }),
  memberOperations: () => null,
  pendingReason: () => 'not bootstrapped',
  drain: async () => 'drained',
  stop: () => {},
  ...RUNNING_STUBS,
}

async function startFixture(t: TestContext) {
  const stored = new Map<string, StoredToken>()
  const tokens = new Tokens(() => 1_000_000)
  tokens.setRoot(['made-from-the-network-key'])
  tokens.setStoredLookup((digest) => stored.get(Buffer.from(digest).toString('hex')) ?? null)
  const server = await startControlServer({
    controlHost: '127.0.0.1',
    controlPort: 0,
    tokens,
    routes: clusterRoutes(REPLICA),
    audit: () => {},
    live: () => ({ ok: true, reason: '' }),
  })
  t.after(() => server.stop())
  const add = (name: string, role: Role, expirySeconds = 0): ClusterClient => {
    stored.set(Buffer.from(digestOf(`token-of-${name}`)).toString('hex'), { name, role, expirySeconds })
    return clusterClient(`http://127.0.0.1:${server.port}`, [`token-of-${name}`])
  }
  const root = clusterClient(`http://127.0.0.1:${server.port}`, ['made-from-the-network-key'])
  return { add, kept: stored, root }
}

/**
 * Makes a call with an empty request. Returns the PermissionDenied message, or '' if the call was authorized.
 */
async function callOutcome(client: ClusterClient, call: keyof typeof METHOD_RULES): Promise<string> {
  const make = client[call] as (request: unknown) => unknown
  const { methodKind } = Cluster.method[call]
  try {
    const response = make(methodKind === 'client_streaming' ? (async function* () {})() : {})
    if (methodKind === 'server_streaming') for await (const _ of response as AsyncIterable<unknown>) break
    else await response
    return ''
  } catch (error) {
    assert.ok(error instanceof ConnectError)
    return error.code === Code.PermissionDenied ? error.rawMessage : ''
  }
}

test('a role permits the calls that require it or a lower role, and a denial names the required role', async (t) => {
  const { add, root } = await startFixture(t)
  const clients = ROLES.map((role) => [role, add(`a-${role}`, role)] as const)
  for (const [call, { role: required }] of Object.entries(METHOD_RULES)) {
    const { name } = Cluster.method[call as keyof typeof METHOD_RULES]
    for (const [role, client] of clients)
      assert.equal(
        await callOutcome(client, call as keyof typeof METHOD_RULES),
        hasRole(role, required)
          ? ''
          : `${name} requires the ${required} role, but token "a-${role}" has the ${role} role`,
      )
    assert.equal(await callOutcome(root, call as keyof typeof METHOD_RULES), '')
  }
})

test('revoking a token closes its streams, and revoked or expired tokens are rejected', async (t) => {
  const { add, kept: stored } = await startFixture(t)
  const ada = add('ada', 'reader')
  const watched = (async () => {
    for await (const _ of ada.watch({})) stored.clear()
  })()
  await assert.rejects(watched)
  await assert.rejects(ada.status({}), /revoked/)
  assert.equal((await add('soon', 'reader', 1001).status({})).name, 'r0')
  await assert.rejects(add('late', 'reader', 1000).status({}), /expired/)
})
