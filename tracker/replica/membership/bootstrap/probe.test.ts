// Tests the queries that a replica sends before it is a member.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CLUSTER, KEY, OTHER_KEY, ring, withMembers } from '../../transport/tcp.case.ts'
import { queryIdentity, queryReplica, ReplicaQueryFailed } from './probe.ts'

const by = (...keys: string[]) => ({ security: ring(...keys), now: () => performance.now() })

test('distinguishes members, empty replicas, unreachable ones and those with another key', () =>
  withMembers(
    [
      {},
      { self: { clusterId: '', id: 0, name: 'r2', maxClusterVersion: 1, incarnation: 0 } },
      { security: ring(OTHER_KEY) },
    ],
    async (member, empty, otherKey) => {
      assert.deepEqual(await queryIdentity(member!.address, by(KEY)), {
        kind: 'member',
        clusterId: CLUSTER,
        id: 1,
        name: 'r1',
      })
      assert.deepEqual(await queryIdentity(empty!.address, by(KEY)), { kind: 'empty' })
      assert.deepEqual(await queryIdentity(otherKey!.address, by(KEY)), { kind: 'wrong key' })
      assert.equal((await queryIdentity(otherKey!.address, by(KEY, OTHER_KEY))).kind, 'member')
      const unreachable = await queryIdentity({ host: '127.0.0.1', port: 1 }, by(KEY))
      assert.deepEqual(unreachable, { kind: 'silent', reason: 'connection refused by 127.0.0.1:1' })
      const nowhere = { host: 'nowhere.invalid', port: 1 }
      const notFound = Object.assign(new Error('not found'), { code: 'ENOTFOUND' })
      const lookup = (_n: string, _o: unknown, done: (e: Error, a: never) => void): void =>
        done(notFound, [] as never)
      assert.deepEqual(await queryIdentity(nowhere, { ...by(KEY), lookup: lookup as never }), {
        kind: 'silent',
        reason: 'cannot resolve the host name nowhere.invalid',
      })
    },
    true,
  ))

test('other queries are passed to the receiver, with size limit and timeout', () =>
  withMembers([{}], async (a) => {
    a!.response = async (q) => Buffer.concat([Buffer.from('re: '), q])
    const large = new Uint8Array(60_000).fill(65)
    assert.equal((await queryReplica(a!.address, large, by(KEY))).length, 60_004)
    await assert.rejects(queryReplica(a!.address, new Uint8Array(70_000), by(KEY)), RangeError)
    a!.response = () => Promise.reject(new Error('no'))
    await assert.rejects(queryReplica(a!.address, large, by(KEY)), ReplicaQueryFailed)
    a!.response = () => new Promise(() => {})
    await assert.rejects(
      queryReplica(a!.address, large, { ...by(KEY), timeoutMs: 20 }),
      /no response within 20 ms/,
    )
  }))
