// Tests the findings of `skep ctl doctor`.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { create } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import { StatusResponseSchema } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import {
  checkClientIpsPreserved,
  checkMemberConnections,
  checkReplica,
  controlApiErrorFinding,
} from './doctor.ts'
import {
  cgroupMemoryLimitBytes,
  clockFinding,
  conntrackFinding,
  diskSyncFinding,
  memoryFinding,
  mtuFinding,
} from './host-checks.ts'

const GIB = 1024 ** 3

test('warns if a full swarm table does not fit in the cgroup memory limit', () => {
  assert.equal(memoryFinding(GIB, null, 8 * GIB).verdict, 'good')
  const tight = memoryFinding(GIB, GIB, 8 * GIB)
  assert.deepEqual(
    [tight.verdict, /needs 1280 MiB; the cgroup allows 1024 MiB/.test(tight.message)],
    ['fair', true],
  )
  assert.match(memoryFinding(null, null, GIB).message, /the machine has 1024 MiB/)
  const files = (found: Record<string, string>) => (path: string) => found[path] ?? null
  const nested = { '/proc/self/cgroup': '0::/pod/c1\n', '/sys/fs/cgroup/pod/c1/memory.max': '1073741824\n' }
  assert.equal(cgroupMemoryLimitBytes(files(nested)), GIB)
  assert.equal(cgroupMemoryLimitBytes(files({ '/sys/fs/cgroup/memory.max': 'max\n' })), null)
  assert.equal(
    cgroupMemoryLimitBytes(files({ '/sys/fs/cgroup/memory/memory.limit_in_bytes': '9223372036854771712\n' })),
    null,
  )
})

test('an authentication failure is reported as a key problem, not as an unreachable replica', () => {
  const at = { controlHost: '127.0.0.1', controlPort: 8169 }
  const locked = controlApiErrorFinding(
    at,
    new ConnectError('the control API requires a token', Code.Unauthenticated),
  )
  assert.match(locked.message, /127\.0\.0\.1 port 8169 rejected the token/)
  assert.match(locked.fix, /--network-key-file/)
  const unreachable = controlApiErrorFinding(at, new ConnectError('connection refused', Code.Unavailable))
  assert.match(unreachable.message, /no response from the control API/)
  assert.match(unreachable.fix, /--control-port/)
})

test('flags a nearly full conntrack table, a small MTU, a slow or unset clock and slow disk syncs', () => {
  assert.equal(conntrackFinding(null, null).verdict, 'good')
  assert.equal(conntrackFinding(0, 65536).verdict, 'good')
  assert.equal(conntrackFinding(500, 65536).verdict, 'fair')
  assert.match(conntrackFinding(0, 65536).message, /check the host/)
  assert.match(conntrackFinding(60_000, 65536).fix, /^raise net.netfilter.nf_conntrack_max on the host/)
  assert.doesNotMatch(conntrackFinding(60_000, 65536).fix, /notrack/)
  assert.equal(conntrackFinding(60_000, 65536).verdict, 'bad')
  assert.equal(mtuFinding([['eth0', 1500]]).verdict, 'good')
  assert.match(
    mtuFinding([
      ['eth0', 1500],
      ['tun0', 1200],
    ]).fix,
    /--udp-max-response-size 1152/,
  )
  assert.equal(clockFinding('tsc\n', 2026).verdict, 'good')
  assert.equal(clockFinding('hpet\n', 2026).verdict, 'fair')
  assert.equal(clockFinding('tsc', 1970).verdict, 'fair')
  assert.deepEqual([diskSyncFinding('/d', 2).verdict, diskSyncFinding('/d', 80).verdict], ['good', 'fair'])
})

test('reports an unready replica, hidden client IPs, disconnected members and unresolvable names', async () => {
  const waiting = create(StatusResponseSchema, {
    name: 'r0',
    notReady: 'no response from r1',
    warnings: ['w'],
  })
  assert.match(checkReplica(waiting)[0]!.message, /not serving announces \(no response from r1\)/)
  const counted = (all: bigint, privateCount: bigint, warnings: string[] = []) =>
    checkClientIpsPreserved(
      create(StatusResponseSchema, { load: { announces: all, announcesPrivate: privateCount }, warnings }),
    )
  assert.deepEqual(counted(0n, 0n), [])
  assert.deepEqual(counted(10n, 9n, ['10.0.0.1 sends announces with X-Forwarded-For but is not trusted']), [])
  assert.deepEqual([counted(10n, 1n)[0]!.verdict, counted(10n, 9n)[0]!.verdict], ['good', 'fair'])
  const status = create(StatusResponseSchema, {
    raft: {
      members: [
        { name: 'r0', self: true, address: 'r0.example:5560' },
        { name: 'r1', address: 'r1.example:5560', connection: 'connected' },
        {
          name: 'r2',
          address: '10.0.0.2:5560',
          connection: 'refused',
          connectionDetail: 'wrong network key',
        },
      ],
    },
  })
  const lookups: string[] = []
  const found = await checkMemberConnections(status, async (host) => {
    lookups.push(host)
    throw Object.assign(new Error(), { code: 'ENOTFOUND' })
  })
  assert.deepEqual(lookups, ['r1.example'])
  assert.deepEqual(
    found.map(({ verdict, message }) => [verdict, message]),
    [
      ['bad', 'r2 (10.0.0.2:5560) is not connected (refused): wrong network key'],
      ['bad', 'cannot resolve the member host name r1.example (ENOTFOUND)'],
    ],
  )
})
