// Cases for changes of the configuration that a private site sends to followers. They run in
// guarantees.slow.test.ts, because they need the same deployments.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { createClient } from '@connectrpc/connect'
import { createGrpcTransport, createGrpcWebTransport } from '@connectrpc/connect-node'
import { until } from '@skep/testing/harness/wait.ts'
import { Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { Replica } from '../harness/cluster/replicas.ts'
import { callControl } from '../harness/tracker.ts'
import { type DeploymentCases, WAIT_MS } from './fixtures/shard-counts.ts'

/** The first two replicas of the last shard must be followers. */
export const FOLLOWER_CHANGES: DeploymentCases = {
  async 'followers accept 40 of 40 changes, and show each at once'(d) {
    for (let i = 0; i < 40; i++) {
      const follower = d.lastShard.all[i % 2]!
      await follower.control('ImportPasskeys', { rows: [{ name: `user${i}`, passkey: `passkey-${i}` }] })
      await follower.control('GetPasskey', { name: `user${i}` })
    }
  },

  async 'every replica accepts changes while the leadership moves'(d) {
    const replicas = d.cluster.shards.get(0)!
    let isMoving = true
    const addPasskeys = async (replica: Replica): Promise<void> => {
      for (let i = 0; isMoving; i++) await replica.control('AddPasskey', { name: `${replica.name}-${i}` })
    }
    const moveLeadership = async (): Promise<void> => {
      for (const next of replicas.all) await replicas.transferLeadershipTo(next)
    }
    await Promise.all([...replicas.all.map(addPasskeys), moveLeadership().finally(() => (isMoving = false))])
  },

  async 'a forwarded call keeps its role, its error and its audit record'(d) {
    const follower = d.lastShard.all[0]!
    const revokeAs = async (role: string) => {
      const { text } = await follower.control<{ text: string }>('AddToken', {
        name: role,
        role: `TOKEN_ROLE_${role}`,
      })
      return await callControl(`127.0.0.1:${follower.controlPort}`, text, 'RevokePasskey', {
        name: 'unknown',
      })
    }
    await assert.rejects(revokeAs('READER'), /permission_denied/)
    await assert.rejects(revokeAs('OPERATOR'), /not_found/)
    const records = await until(
      'the audit record',
      WAIT_MS,
      async () =>
        (await d.succeeds('events', d.firstReplica)).match(
          /OPERATOR from 127.0.0.1 at \S+: RevokePasskey/g,
        ) ?? false,
    )
    assert.equal(records.length, 1)
  },

  async 'a follower that is behind accepts a new token or asks for a retry, and rejects a wrong one'(d) {
    const [follower, leader] = [d.lastShard.all[0]!, d.lastShard.all.at(-1)!]
    const post = (port: number, method: string, token: string, body = {}) =>
      fetch(`http://127.0.0.1:${port}/skep.${method}`, {
        method: 'POST',
        headers: {
          'content-type': 'application/json',
          'x-forwarded-for': '8.8.8.8',
          'x-forwarded-proto': 'https',
          ...(token && { authorization: `Bearer ${token}` }),
        },
        body: JSON.stringify(body),
      })
    const verdictOf = (call: () => Promise<Response>) =>
      until('a verdict', WAIT_MS, async () => {
        const { status } = await call()
        return status !== 503 && status
      })
    const verdictsOf = (token: string) =>
      [
        () => post(follower.controlPort, 'cluster.v1.Cluster/Status', token),
        () => post(follower.httpPort, 'cluster.v1.Cluster/Status', token),
        () => post(follower.httpPort, 'tracker.v1.Tracker/ListSwarms', token),
      ].map(verdictOf)
    await follower.control('InjectFault', { own: 'OWN_FAULT_SLOW_DISK', delayMs: 800, durationMs: WAIT_MS })
    const { text } = await leader.control<{ text: string }>('AddToken', {
      name: 'new',
      role: 'TOKEN_ROLE_READER',
    })
    const signIn = async () => {
      const issued = await post(leader.httpPort, 'cluster.v1.Cluster/IssueSignInCodes', text, {
        replicas: [follower.name],
      })
      const code = ((await issued.json()) as { codes: Record<string, string> }).codes[follower.name]
      return await verdictOf(() =>
        post(follower.httpPort, 'cluster.v1.Cluster/RedeemSignInCode', '', { code }),
      )
    }
    const verdicts = await Promise.all([...verdictsOf(text), signIn()])
    await follower.control('InjectFault', { own: 'OWN_FAULT_SLOW_DISK', delayMs: 1, durationMs: 0 })
    assert.deepEqual(verdicts, [200, 200, 200, 200])
    assert.deepEqual(await Promise.all(verdictsOf('skep_wrong')), [401, 401, 401])
  },

  async 'a follower that is behind forwards no change with a revoked token'(d) {
    const follower = d.lastShard.all[0]!
    const { text } = await follower.control<{ text: string }>('AddToken', {
      name: 'old',
      role: 'TOKEN_ROLE_ADMIN',
    })
    await follower.control('InjectFault', { own: 'OWN_FAULT_SLOW_DISK', delayMs: 800, durationMs: WAIT_MS })
    await d.lastShard.all.at(-1)!.control('RevokeToken', { name: 'old' })
    const request = { name: 'heir', role: 'TOKEN_ROLE_ADMIN' }
    await assert.rejects(callControl(`127.0.0.1:${follower.controlPort}`, text, 'AddToken', request))
    await follower.control('InjectFault', { own: 'OWN_FAULT_SLOW_DISK', delayMs: 1, durationMs: 0 })
    assert.doesNotMatch(JSON.stringify(await d.lastShard.all.at(-1)!.control('ListTokens', {})), /heir/)
    await until('the record of the fault', WAIT_MS, async () =>
      (await d.succeeds('events')).includes(`at ${follower.name}: InjectFault`),
    )
  },

  async 'a follower also forwards gRPC and gRPC-Web'(d) {
    const options = {
      baseUrl: `http://127.0.0.1:${d.lastShard.all[0]!.controlPort}`,
      httpVersion: '1.1',
    } as const
    for (const transport of [
      createGrpcTransport({ baseUrl: options.baseUrl }),
      createGrpcWebTransport(options),
    ]) {
      const headers = { authorization: `Bearer ${d.cluster.token}` }
      const { settings } = await createClient(Cluster, transport).changeSettings(
        { numwantMax: 99 },
        { headers },
      )
      assert.equal(settings!.numwantMax, 99)
    }
  },

  async 'the parts of a long list may go to different replicas'(d) {
    let uploadId = 0
    for (const [i, replica] of d.lastShard.all.entries()) {
      const entries = Array.from({ length: 10_000 }, () => randomBytes(20).toBase64())
      const request = {
        list: 'ACCESS_LIST_DENY',
        operation: 'ACCESS_OPERATION_ADD',
        entries,
        uploadId,
        more: i < 2,
      }
      const response = await replica.control<{ uploadId: number; entries: number }>('ChangeAccess', request)
      uploadId = response.uploadId
      if (!request.more) assert.equal(response.entries, 30_000)
    }
  },
}
