// Tests role-based authorization by making every call over a socket with a token of each role.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { Code, ConnectError } from '@connectrpc/connect'
import { keysOf } from '@skep/wire/objects.ts'
import { Cluster, State } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import {
  CONTROL_METHODS,
  methodRuleOf,
  ROLES_ASCENDING,
  type Role,
} from '@skep/wire/tracker/control-methods.ts'
import { type ClusterClient, clusterClient } from '../client/client.ts'
import { type ControlledReplica, clusterServiceRoutes } from '../control/cluster.ts'
import { ALWAYS_RUNNING_REPLICA_STUBS } from '../control/fixtures/fixture.ts'
import { startControlServer } from '../control/server.ts'
import { isRoleAtLeast } from './roles.ts'
import { type StoredToken, TokenAuthenticator, tokenDigestOf } from './tokens.ts'

test('every control API method has a required role', () => {
  assert.deepEqual(Object.keys(CONTROL_METHODS).sort(), Cluster.methods.map((method) => method.name).sort())
})

/** A replica that is not a cluster member, so that authorized calls have no effect. */
const NON_MEMBER_REPLICA: ControlledReplica = {
  status: async () => ({ name: 'r0', state: State.SERVING }),
  memberOperations: () => null,
  membershipPendingReason: () => 'not bootstrapped',
  drain: async () => 'drained',
  stop: () => {},
  ...ALWAYS_RUNNING_REPLICA_STUBS,
}

async function startControlApi(t: TestContext) {
  const stored = new Map<string, StoredToken>()
  const tokens = new TokenAuthenticator(() => 1_000_000)
  tokens.setRootTokens(['made-from-the-network-key'])
  tokens.setStoredTokenLookup((digest) => stored.get(Buffer.from(digest).toString('hex')) ?? null)
  const server = await startControlServer({
    controlHost: '127.0.0.1',
    controlPort: 0,
    tokens,
    registerRoutes: clusterServiceRoutes(NON_MEMBER_REPLICA),
    onAuditRecord: () => {},
    checkLiveness: () => ({ ok: true, reason: '' }),
  })
  t.after(() => server.stop())
  const add = (name: string, role: Role, expirySeconds = 0): ClusterClient => {
    stored.set(Buffer.from(tokenDigestOf(`token-of-${name}`)).toString('hex'), { name, role, expirySeconds })
    return clusterClient(`http://127.0.0.1:${server.port}`, [`token-of-${name}`])
  }
  const root = clusterClient(`http://127.0.0.1:${server.port}`, ['made-from-the-network-key'])
  return { add, storedTokens: stored, root }
}

/**
 * Makes a call with an empty request. Returns the PermissionDenied message, or '' if the call was authorized.
 */
async function callAndGetDenialMessage(
  client: ClusterClient,
  call: keyof typeof Cluster.method,
): Promise<string> {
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
  const { add, root } = await startControlApi(t)
  const clients = ROLES_ASCENDING.map((role) => [role, add(`a-${role}`, role)] as const)
  for (const call of keysOf(Cluster.method)) {
    const { name } = Cluster.method[call]
    const required = methodRuleOf({ name })!.role
    for (const [role, client] of clients)
      assert.equal(
        await callAndGetDenialMessage(client, call),
        isRoleAtLeast(role, required)
          ? ''
          : `${name} requires the ${required} role, but token "a-${role}" has the ${role} role`,
      )
    assert.equal(await callAndGetDenialMessage(root, call), '')
  }
})

test('revoking a token closes its streams, and revoked or expired tokens are rejected', async (t) => {
  const { add, storedTokens: stored } = await startControlApi(t)
  const ada = add('ada', 'reader')
  const watched = (async () => {
    for await (const _ of ada.watch({})) stored.clear()
  })()
  await assert.rejects(watched)
  await assert.rejects(ada.status({}), /revoked/)
  assert.equal((await add('soon', 'reader', 1001).status({})).name, 'r0')
  await assert.rejects(add('late', 'reader', 1000).status({}), /expired/)
})
