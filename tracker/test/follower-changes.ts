// Cases for changes of the configuration that a private site sends to followers. They run in
// guarantees.slow.test.ts, because they need the same deployments.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { createClient } from '@connectrpc/connect'
import { createGrpcTransport, createGrpcWebTransport } from '@connectrpc/connect-node'
import { callControl } from '@skep/testing/harness/tracker.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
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
        (await d.succeeds('events', d.firstReplica)).match(/OPERATOR from 127.0.0.1: RevokePasskey/g) ??
        false,
    )
    assert.equal(records.length, 1)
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
