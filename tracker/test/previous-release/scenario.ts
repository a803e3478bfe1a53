// What a recorded release did to fill its data directories, and what both releases do after they open them.
// Changing a function here requires a new recording (record.ts).

import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { until } from '@skep/testing/harness/wait.ts'
import { WebSocket } from 'ws'
import { type Announce, announce, callTrackerApi, hashOf, peerIdOf, watchSwarms } from './clients.ts'
import { type Deployment, type ReplicaName, WAIT_MS } from './deployment.ts'

/** The secrets that one call of `populate` created. */
export type Secrets = { issued: string; imported: string; revoked: string; token: string }
/** Responses by request, without the values that differ between runs. */
export type Observed = Record<string, unknown>

/** There are enough torrents for both shards to have some. */
function torrentsOf(round: number): string[] {
  return [...'abcdef'].map((letter) => hashOf(`${letter}${round}`))
}

function hybridOf(round: number): string[] {
  return [hashOf(`v1 ${round}`), hashOf(`v2 ${round}`)]
}

/** Fills the standalone tracker. Round 0 ends up in its snapshot, and round 1 in the log entries after it. */
export async function fillSingle(d: Deployment): Promise<Secrets[]> {
  await d.start(['single'])
  const rounds = [await populate(d, 'single', 0)]
  await d.ctl('single', `snapshot save ${d.folder}/round0.skep`)
  await d.ctl('single', 'snapshot take')
  const { raft } = JSON.parse(await d.ctl('single', 'status --json'))
  await d.ctl('single', `snapshot restore ${d.folder}/round0.skep --yes-replace ${raft.clusterId}`)
  await announceOverWebSocket(d, 'single')
  rounds.push(await populate(d, 'single', 1))
  await d.ctl('single', 'passkeys rotate')
  return rounds
}

/** Fills two shards in the same way. Shard 1 gets its slots between the rounds. */
export async function fillCluster(d: Deployment): Promise<Secrets[]> {
  await d.start(['r0', 'r1', 'r2'])
  await d.waitForPreferredLeader()
  await d.start(['s1'])
  const rounds = [await populate(d, 'r0', 0)]
  for (const name of ['r0', 'r1', 'r2', 's1'] as const) await d.ctl(name, 'snapshot take')
  await d.ctl('r2', 'shards add 1 --wait')
  rounds.push(await populate(d, 'r0', 1))
  return rounds
}

/** Commits most kinds of log entries. Each round uses its own torrents, credentials and list entries. */
async function populate(d: Deployment, name: ReplicaName, round: number): Promise<Secrets> {
  const add = async (line: string) => JSON.parse(await d.ctl(name, `${line}${round} --json`))
  await d.ctl(name, `settings set passkeys=optional interval=${20 + round}m`)
  const secrets = {
    issued: (await add('passkeys add issued')).passkey,
    revoked: (await add('passkeys add revoked')).passkey,
    imported: hashOf(`passkey ${round}`).slice(0, 32),
    token: (await add('token add token')).token,
  }
  await add('keys add key')
  const csv = join(d.folder, 'import.csv')
  writeFileSync(csv, `imported${round},${secrets.imported}\n`)
  await d.ctl(name, `passkeys import ${csv}`)
  await d.ctl(name, `passkeys revoke revoked${round}`)
  await d.ctl(name, `hybrids add ${hybridOf(round).join(':')}${'0'.repeat(24)}`)
  await d.ctl(
    name,
    `access allow add ${[...torrentsOf(round), ...hybridOf(round)].join(' ')} ${hashOf(`denied ${round}`)}`,
  )
  await d.ctl(name, `access deny add ${hashOf(`denied ${round}`)}`)
  // Browsers that have just disconnected may still be in the table, and then the change needs a confirmation.
  await d.ctl(name, `access networks add 9.9.${round}.0/24 --yes`)
  await announceAll(d, name, round, secrets)
  return secrets
}

async function announceAll(d: Deployment, name: ReplicaName, round: number, { issued, imported }: Secrets) {
  const seeder = { port: 7001, passkey: issued }
  const leecher = { port: 7002, passkey: imported, left: 5 }
  const peers: Announce[] = [
    { ...seeder, event: 'started', left: 5 },
    { ...seeder, event: 'completed', up: 1000 },
    { ...leecher, event: 'started' },
    // The same client over IPv6, a refresh, and a client that leaves.
    { ...leecher, from: '2001:4860::1' },
    leecher,
    { ...leecher, port: 7003, event: 'started' },
    { ...leecher, port: 7003, event: 'stopped', up: 30 },
  ]
  for (const infoHash of [...torrentsOf(round), ...hybridOf(round)]) {
    for (const peer of peers) await announce(d, name, infoHash, peer)
    const publisher = { peerId: btoa(peerIdOf(7001)), port: 7001, key: 0x7001, passkey: issued }
    await callTrackerApi(d, name, 'Publish', {
      ...publisher,
      infoHash: infoHash,
      name: infoHash,
      sizeBytes: 5,
    })
  }
}

/**
 * Announces a browser at each of the replicas to the torrents of round 0. Each browser after the first sends
 * an offer to the first one. Then they all disconnect.
 */
async function announceOverWebSocket(d: Deployment, ...names: ReplicaName[]): Promise<void> {
  const headers = { 'x-forwarded-for': '8.8.8.8' }
  const sockets = names.map(
    (name) => new WebSocket(d.url(name, '/announce').replace('http', 'ws'), { headers }),
  )
  const signal = AbortSignal.timeout(WAIT_MS)
  await Promise.all(sockets.map((socket) => once(socket, 'open', { signal })))
  const offers = [{ offer: { type: 'offer', sdp: 'x' }, offer_id: 'x'.repeat(20) }]
  for (const hex of torrentsOf(0))
    for (const [i, socket] of sockets.entries()) {
      const fields = {
        action: 'announce',
        peer_id: peerIdOf(i),
        event: 'started',
        left: 5,
        offers: i > 0 ? offers : [],
      }
      socket.send(JSON.stringify({ ...fields, info_hash: Buffer.from(hex, 'hex').toString('latin1') }))
      await Promise.all([socket, sockets[0]!].map((each) => once(each, 'message', { signal })))
    }
  for (const socket of sockets) socket.close()
  await Promise.all(sockets.map((socket) => once(socket, 'close', { signal })))
}

/** Returns what a replica serves of the data of `populate`. The seeders first report `up` uploaded bytes. */
async function observe(d: Deployment, name: ReplicaName, rounds: readonly Secrets[], up: number) {
  const observed: Observed = {}
  for (const [round, { issued, imported, revoked, token }] of rounds.entries()) {
    const seeder = { port: 7001, passkey: issued, up }
    const first = torrentsOf(round)[0]!
    // A front end loads the denied networks periodically. This probe changes nothing either way.
    await until('the network is denied', WAIT_MS, async () =>
      /network/.test(
        await announce(d, name, first, { port: 7001, passkey: revoked, from: `9.9.${round}.9` }),
      ),
    )
    const probes: Record<string, [string, Announce]> = {
      imported: [first, { port: 7002, passkey: imported, left: 5 }],
      revoked: [first, { ...seeder, passkey: revoked }],
      denied: [hashOf(`denied ${round}`), seeder],
      'not allowed': [hashOf('other'), seeder],
      'denied network': [first, { ...seeder, from: `9.9.${round}.9` }],
    }
    for (const infoHash of [...torrentsOf(round), ...hybridOf(round)]) probes[infoHash] = [infoHash, seeder]
    for (const [label, probe] of Object.entries(probes))
      observed[`${label} ${round}`] = await announce(d, name, ...probe)
    observed[`token ${round}`] = await d.control(name, 'GetSettings', {}, token)
  }
  const rowsOf = (rows: Observed[], ...keys: string[]) =>
    rows.map((row) => keys.map((key) => row[key] ?? 0).join()).sort()
  const list = async (method: string, key: string) =>
    (await d.control<Record<string, Observed[]>>(name, method))[key]!
  observed.passkeys = rowsOf(await list('ListPasskeys', 'passkeys'), 'name', 'peers', 'uploadedBytes')
  observed.tokens = rowsOf(await list('ListTokens', 'tokens'), 'name', 'role')
  observed.keys = rowsOf(await list('ListKeys', 'keys'), 'name')
  for (const each of ['allow', 'deny', 'networks'])
    observed[each] = (await d.ctl(name, `access ${each} list`)).match(/^[0-9a-f./]{10,}$/gm)?.sort()
  return observed
}

/** Opens the standalone tracker's data directory. */
export async function runSingle(d: Deployment, rounds: readonly Secrets[]): Promise<Observed> {
  await d.start(['single'])
  return { ...(await observe(d, 'single', rounds, 1500)), swarms: await listSwarms(d, 'single') }
}

async function listSwarms(d: Deployment, name: ReplicaName): Promise<string[]> {
  const { swarms } = await callTrackerApi<{ swarms: Observed[] }>(d, name, 'ListSwarms', { pageSize: 100 })
  return swarms
    .map(
      ({ infoHash, publication, completed }) => `${infoHash} ${(publication as Observed)?.name} ${completed}`,
    )
    .sort()
}

/**
 * Opens the data directories of both shards, and causes most kinds of messages between replicas: it restarts
 * each replica in turn, adds and removes a member, uses the services between shards, and removes shard 1.
 */
export async function runCluster(d: Deployment, recorded: readonly Secrets[]): Promise<Observed> {
  await d.start(['r0', 'r1', 'r2', 's1'])
  await d.waitForPreferredLeader()
  const observed: Observed = {
    opened: await observe(d, 'r0', recorded, 1500),
    swarms: await listSwarms(d, 'r0'),
  }
  const rounds = [...recorded, await populate(d, 'r0', recorded.length)]
  for (const name of ['r0', 'r1', 'r2'] as const) {
    await d.stop(name)
    await d.start([name])
    await d.waitForPreferredLeader()
  }
  observed.restarted = await observe(d, 's1', rounds, 2000)
  await d.ctl('r2', 'snapshot take')
  await d.start(['r3'])
  observed.joined = await observe(d, 'r3', rounds, 2500)
  await d.ctl('r3', 'stop --purge')
  await d.stop('r3')
  await d.ctl('r0', 'passkeys feed')
  await (await fetch(d.url('r0', '/scrape'))).arrayBuffer()
  await announceOverWebSocket(d, 'r0', 'r1')
  await watchSwarms(d, 'r0')
  await d.ctl('s1', 'shards list')
  await d.ctl('s1', 'shards remove 1 --wait')
  observed.merged = await observe(d, 'r1', rounds, 3000)
  return observed
}
