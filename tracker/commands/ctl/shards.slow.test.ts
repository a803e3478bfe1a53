// Tests `skep ctl shards`, and backups of several shards, against real replicas.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { globalAgent } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { type Replica, Replicas } from '@skep/testing/harness/cluster/replicas.ts'
import { ShardedCluster } from '@skep/testing/harness/cluster/sharded.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { MEMBER_HEADER } from '@skep/wire/tracker/relay-headers.ts'
import { ctlCommand } from './main.ts'

const TORRENTS = Array.from({ length: 40 }, (_, i) => createHash('sha1').update(String(i)).digest('hex'))
const UPLOADED_BYTES = 1000

const ctlAt =
  ({ controlPort }: Replica, token: string) =>
  async (line: string) => {
    const result = { out: '', err: '', code: 0 }
    result.code = await ctlCommand([...line.split(' '), `--control-port=${controlPort}`], {
      environment: { SKEP_TOKEN: token },
      writeStdout: (text) => void (result.out += text),
      writeStderr: (text) => void (result.err += text),
    }).catch((error: { exitCode?: number; message: string }) => {
      result.err += error.message
      return error.exitCode ?? -1
    })
    // A separate process would not reuse a connection, which the replica may have closed by then.
    globalAgent.destroy()
    return result
  }
type Ctl = ReturnType<typeof ctlAt>

async function succeeds(ctl: Ctl, line: string): Promise<string> {
  const { code, out, err } = await ctl(line)
  assert.equal(code, 0, `${line}: ${err}`)
  return out
}

/** Announces to every torrent, and repeats an announce until it is acknowledged. */
const announceAll = ({ httpPort }: Replica, passkey: string, port: number, query: string) =>
  Promise.all(
    TORRENTS.map((hash) =>
      until('an announce is acknowledged', 120_000, async () => {
        const url = `http://127.0.0.1:${httpPort}/t/${passkey}/announce?info_hash=${hash.replace(/../g, '%$&')}`
        const response = await fetch(
          `${url}&peer_id=-TS0000-00000000${port}&port=${port}&left=5&downloaded=0&${query}`,
        )
        return (await response.text()).includes('8:complete')
      }),
    ),
  )

async function peersByShard(ctl: Ctl): Promise<number[]> {
  const { shards } = JSON.parse(await succeeds(ctl, 'shards --json')) as { shards: { peers: string }[] }
  return shards.map(({ peers }) => Number(peers))
}

/** Checks that the web UI's calls work through the HTTP port of either of two shards. */
async function checkWebUiCalls(cluster: ShardedCluster): Promise<void> {
  const token = { name: 'web', role: 'TOKEN_ROLE_OPERATOR' }
  const { text } = await cluster.control<{ text: string }>('AddToken', token)
  const callShard1 = async ({ httpPort }: Replica, method: string, request = {}): Promise<string> => {
    const response = await fetch(`http://127.0.0.1:${httpPort}/skep.cluster.v1.Cluster/${method}`, {
      method: 'POST',
      headers: {
        authorization: `Bearer ${text}`,
        'content-type': 'application/json',
        [MEMBER_HEADER]: 's1-r0',
      },
      body: JSON.stringify(request),
    })
    return `${response.status} ${await response.text()}`
  }
  for (const replica of cluster.replicas) {
    const hasReached = async () => (await callShard1(replica, 'Status')).includes('"name":"s1-r0"')
    await until('the web UI reaches a replica of shard 1 by name', 60_000, hasReached, 1000)
    assert.match(await callShard1(replica, 'AddPasskey', { name: 'bob' }), /^200 /)
    assert.match(await callShard1(replica, 'ListPasskeys'), /"bob"/)
    assert.match(await callShard1(replica, 'RevokePasskey', { name: 'bob' }), /^200 /)
  }
}

test('shards are added, backed up, restored into another number of shards and removed', {
  timeout: 900_000,
}, async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'skep-shards-'))
  const cluster = new ShardedCluster(join(folder, 'old'), {
    extraFlags: ['--passkeys', 'optional'],
    detached: true,
  })
  let restored: Replicas | undefined
  t.after(async () => {
    await Promise.all([cluster.stop(), restored?.stop()])
    rmSync(folder, { recursive: true })
  })
  await cluster.startShard(0, 1)
  const first = ctlAt(cluster.replicas[0]!, cluster.token)
  assert.doesNotMatch(await succeeds(first, 'status'), /shard/)
  assert.match(await succeeds(first, 'shards'), /^shard .*\n0 +active +1024 .* s0-r0 +1 of 1\n$/)
  assert.match((await first('shards add 1')).err, /shard 1 has not registered/)
  assert.match((await first('shards remove 1 --dry-run')).err, /does not support --dry-run/)

  await cluster.startShard(1, 1)
  const ctl = ctlAt(cluster.replicas[1]!, cluster.token)
  assert.match(
    await succeeds(ctl, 'shards add 1 --wait'),
    /^moving 512 slots from shard 0 to shard 1\n.*\n1 +active +512 /s,
  )
  assert.match(await succeeds(ctl, 'status'), /^shard +1, with 512 slots; 2 shards in all$/m)
  assert.match(await succeeds(ctl, `shards locate ${TORRENTS[0]}`), /^slot \d+ on shard [01] /)
  assert.equal(await succeeds(ctl, 'shards rebalance --dry-run'), 'no slots have to move\n')
  assert.match((await ctl('shards remove 0')).err, /shard 0 cannot be removed/)

  await checkWebUiCalls(cluster)

  // Shard 1 rejects a change of the configuration, so this call must follow to shard 0.
  const { passkey } = JSON.parse(await succeeds(ctl, 'passkeys add ada --json'))
  await announceAll(cluster.replicas[0]!, passkey, 6881, 'uploaded=0&event=started')
  await announceAll(cluster.replicas[0]!, passkey, 6881, `uploaded=${UPLOADED_BYTES}&event=completed`)
  const peers = await peersByShard(ctl)
  assert.ok(
    peers.every((count) => count > 0),
    `${peers}`,
  )
  const totals = /^ada +all .* (?:40\.0 kB|39\.1 KiB) /m
  assert.match(await succeeds(ctl, 'passkeys'), totals)
  const file = join(folder, 'all.skep')
  await succeeds(ctl, `snapshot save ${file} --with-credentials`)

  await announceAll(cluster.replicas[1]!, passkey, 6882, 'uploaded=0&event=started')
  assert.match(
    (await ctl(`snapshot restore ${file} --dry-run`)).out,
    /removes 40 peers .* keeps 40 and adds 0/,
  )
  const { raft } = JSON.parse(await succeeds(ctl, 'status --json'))
  assert.match(
    await succeeds(ctl, `snapshot restore ${file} --yes-replace ${raft.clusterId}`),
    /has 40 torrents and 40 peers/,
  )
  assert.deepEqual(await peersByShard(ctl), peers)

  assert.match(
    await succeeds(first, 'shards remove 1 --wait'),
    /\n0 +active +1024 +40 +40 .*\n1 +removed +0 /,
  )
  await cluster.startShard(2, 1)
  await succeeds(first, 'shards cancel')
  assert.match(await succeeds(first, 'shards remove 2 --wait'), /\n2 +removed /)
  await cluster.stop()

  restored = await Replicas.startLocal(join(folder, 'new'), 1, {
    extraFlags: ['--restore-from', file],
  })
  const single = ctlAt(restored.all[0]!, restored.token)
  assert.deepEqual(await peersByShard(single), [40])
  assert.match(await succeeds(single, 'passkeys'), totals)
  // The sessions were restored too, so a repeated report is not credited again.
  await announceAll(restored.all[0]!, passkey, 6881, `uploaded=${UPLOADED_BYTES}&event=stopped`)
  assert.match(await succeeds(single, 'passkeys'), totals)
})
