// Tests the queries that a replica sends before it is a member.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CLUSTER_ID, credentialsWithKeys, KEY, OTHER_KEY, withMembers } from '../../transport/tcp.case.ts'
import { queryIdentity, queryReplica, ReplicaQueryFailed } from './probe.ts'

const queryOptionsWithKeys = (...keys: string[]) => ({
  security: credentialsWithKeys(...keys),
  now: () => performance.now(),
})

test('distinguishes members, empty replicas, unreachable ones and those with another key', () =>
  withMembers(
    [
      {},
      { self: { clusterId: '', id: 0, name: 'r2', maxClusterVersion: 1, incarnation: 0 } },
      { security: credentialsWithKeys(OTHER_KEY) },
    ],
    async (member, empty, otherKey) => {
      assert.deepEqual(await queryIdentity(member!.address, queryOptionsWithKeys(KEY)), {
        kind: 'member',
        clusterId: CLUSTER_ID,
        id: 1,
        name: 'r1',
      })
      assert.deepEqual(await queryIdentity(empty!.address, queryOptionsWithKeys(KEY)), { kind: 'empty' })
      assert.deepEqual(await queryIdentity(otherKey!.address, queryOptionsWithKeys(KEY)), {
        kind: 'wrong key',
      })
      assert.equal(
        (await queryIdentity(otherKey!.address, queryOptionsWithKeys(KEY, OTHER_KEY))).kind,
        'member',
      )
      const unreachable = await queryIdentity({ host: '127.0.0.1', port: 1 }, queryOptionsWithKeys(KEY))
      assert.deepEqual(unreachable, { kind: 'silent', reason: 'connection refused by 127.0.0.1:1' })
      const nowhere = { host: 'nowhere.invalid', port: 1 }
      const notFound = Object.assign(new Error('not found'), { code: 'ENOTFOUND' })
      const lookup = (_n: string, _o: unknown, done: (e: Error, a: never) => void): void =>
        done(notFound, [] as never)
      assert.deepEqual(
        await queryIdentity(nowhere, { ...queryOptionsWithKeys(KEY), lookup: lookup as never }),
        {
          kind: 'silent',
          reason: 'cannot resolve the host name nowhere.invalid',
        },
      )
    },
    true,
  ))

test('other queries are passed to the receiver, with size limit and timeout', () =>
  withMembers([{}], async (a) => {
    a!.response = async (q) => Buffer.concat([Buffer.from('re: '), q])
    const large = new Uint8Array(60_000).fill(65)
    assert.equal((await queryReplica(a!.address, large, queryOptionsWithKeys(KEY))).length, 60_004)
    await assert.rejects(
      queryReplica(a!.address, new Uint8Array(70_000), queryOptionsWithKeys(KEY)),
      RangeError,
    )
    a!.response = () => Promise.reject(new Error('no'))
    await assert.rejects(queryReplica(a!.address, large, queryOptionsWithKeys(KEY)), ReplicaQueryFailed)
    a!.response = () => new Promise(() => {})
    await assert.rejects(
      queryReplica(a!.address, large, { ...queryOptionsWithKeys(KEY), timeoutMs: 20 }),
      /no response within 20 ms/,
    )
  }))
