// Checks that every front end of every replica serves the torrents of all shards, and what clients see while
// a shard has no quorum.

import assert from 'node:assert/strict'
import { Code } from '@connectrpc/connect'
import { announceRequest } from '@skep/testing/harness/udp-client.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { ListSwarmsRequest_Order as Order } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import type { Replica } from '../../harness/cluster/replicas.ts'
import type { ShardedCluster } from '../../harness/cluster/sharded.ts'
import { httpGet, trackerStats } from '../../harness/tracker.ts'
import * as clients from './clients.ts'

const { asText, Browser, HOST, httpAnnounce, httpScrape, newTorrentIn, randomId, rpcClient } = clients
const { MulticastGroup, TIMEOUT_MS, withUdpClient } = clients

/** Longer than the tracker's request timeout, after which no response can come. */
const SILENCE_MS = 4500

function newTorrentPerShard(cluster: ShardedCluster) {
  return Promise.all([...cluster.shards.keys()].sort().map((shard) => newTorrentIn(cluster, shard)))
}

/** Waits until the scrape at `replica` reports these numbers of leechers. A follower may lag briefly. */
function waitForLeechers(replica: Replica, torrents: readonly Uint8Array[], counts: readonly number[]) {
  return until(`${replica.name} reports ${counts} leechers`, TIMEOUT_MS, async () => {
    const { files } = await httpScrape(replica, torrents)
    return torrents.every((hash, i) => files.get(hash.toHex())?.incomplete === counts[i])
  })
}

export async function checkAnnouncesAndScrapes(cluster: ShardedCluster): Promise<void> {
  const { replicas, token } = cluster
  const torrents = await newTorrentPerShard(cluster)
  const [first, last] = [replicas[0]!, replicas.at(-1)!]
  for (const infoHash of torrents) {
    const peerId = randomId()
    const udp = await withUdpClient(first, (client) =>
      client.tryAnnounce({ infoHash, peerId, port: 1 }, TIMEOUT_MS),
    )
    assert.ok(udp?.kind === 'announce' && udp.leechers === 1, JSON.stringify(udp))
    const listed = await httpAnnounce(last, { infoHash, port: 2, compact: false })
    assert.deepEqual(listed.kind === 'announce' && listed.peers, [{ address: HOST, port: 1, peerId }])
    const rpc = await rpcClient(first, token).announce({
      infoHash,
      peerId: randomId(),
      port: 3,
      leftBytes: 1n,
    })
    assert.deepEqual([rpc.leechers, rpc.peers.length], [3, 2])
  }
  const asked = [...torrents, randomId()]
  const expected = [...torrents.map(() => 3), 0]
  for (const replica of replicas) {
    await waitForLeechers(replica, asked, expected)
    const udp = await withUdpClient(replica, (client) => client.tryScrape(asked, TIMEOUT_MS))
    assert.deepEqual(udp?.kind === 'scrape' && udp.counts.map(({ leechers }) => leechers), expected)
  }
  const { swarms } = await rpcClient(last, token).scrape({ infoHashes: asked })
  assert.deepEqual(
    swarms.map(({ leechers }) => leechers),
    expected,
  )
  const { files } = await httpScrape(last, [])
  for (const hash of torrents) assert.equal(files.get(hash.toHex())?.incomplete, 3, 'the full scrape')
}

export async function checkWebSockets(cluster: ShardedCluster): Promise<void> {
  const { replicas } = cluster
  const torrents = await newTorrentPerShard(cluster)
  const [ann, bob] = [await Browser.open(replicas[0]!), await Browser.open(replicas.at(-1)!)]
  for (const infoHash of torrents) {
    await ann.announce(infoHash)
    await bob.exchangeSignals(ann, infoHash)
  }
  const files = await ann.scrape(torrents)
  assert.deepEqual(
    torrents.map((hash) => files[asText(hash)]?.incomplete),
    torrents.map(() => 2),
  )
  await ann.announce(torrents.at(-1)!, { event: 'stopped' })
  bob.close()
  await waitForLeechers(
    replicas[1]!,
    torrents,
    torrents.map((_, i) => (i === torrents.length - 1 ? 0 : 1)),
  )
  ann.close()
}

export async function checkListings(cluster: ShardedCluster): Promise<void> {
  const rpcs = cluster.replicas.map((replica) => rpcClient(replica, cluster.token))
  const [first, last] = [rpcs[0]!, rpcs.at(-1)!]
  const torrents = [...(await newTorrentPerShard(cluster)), ...(await newTorrentPerShard(cluster))]
  const names = torrents.map((_, i) => `listed ${i}`)
  for (const [i, infoHash] of torrents.entries()) {
    const published = await first.publish({
      infoHash,
      peerId: randomId(),
      port: 1,
      name: names[i]!,
      sizeBytes: 1n,
    })
    assert.deepEqual([published.publication?.name, published.seeders], [names[i], 1])
  }
  const stop = new AbortController()
  const watched = new Set<string>()
  for await (const { swarms, reset } of last.watchSwarms(
    { filter: 'listed', periodMs: 100 },
    { signal: stop.signal },
  )) {
    if (reset) watched.clear()
    for (const { publication } of swarms) watched.add(publication!.name)
    if (watched.size === names.length) break
  }
  stop.abort()
  for (const reverse of [false, true]) {
    const listed: string[] = []
    let pageToken = ''
    do {
      const request = { filter: 'listed', order: Order.ORDER_NAME, reverse, pageSize: 3, pageToken }
      const client = listed.length % 2 === 0 ? first : last
      const page = await client.listSwarms(request)
      assert.equal(page.totalCount, names.length)
      const { columns } = await client.listSwarms({ ...request, columnPageSize: 3 })
      assert.deepEqual(
        [
          columns?.infoHashes.toHex(),
          columns?.seeders,
          Object.values(columns!.publications).map(({ name }) => name),
        ],
        [
          page.swarms.map(({ infoHash }) => infoHash.toHex()).join(''),
          page.swarms.map(({ seeders }) => seeders),
          page.swarms.map(({ publication }) => publication!.name),
        ],
      )
      listed.push(...page.swarms.map(({ publication }) => publication!.name))
      pageToken = page.nextPageToken
    } while (pageToken !== '')
    assert.deepEqual(listed, reverse ? names.toReversed() : names)
  }
  await assert.rejects(first.listSwarms({ pageToken: 'x' }), { code: Code.InvalidArgument })
}

export async function checkMulticast(cluster: ShardedCluster): Promise<void> {
  // A request is dropped if the leader changes meanwhile, as `--prefer-highest` causes after a restart.
  for (const shard of cluster.shards.values()) await shard.transferLeadershipTo(shard.all.at(-1)!)
  const group = new MulticastGroup(cluster)
  const infoHashes = await newTorrentPerShard(cluster)
  const connected = await group.request({ kind: 'connect', transactionId: 1 })
  assert.ok(connected?.kind === 'connect')
  const { connectionId } = connected
  for (const [i, infoHash] of infoHashes.entries()) {
    const response = await group.request(announceRequest({ infoHash, connectionId, transactionId: 10 + i }))
    assert.equal(response?.kind, 'announce')
  }
  const scraped = await group.request({ kind: 'scrape', connectionId, transactionId: 2, infoHashes })
  assert.equal(scraped?.kind === 'scrape' && scraped.counts.length, infoHashes.length)
  // Each replica has handled the earlier datagrams once it has committed a later announce.
  await Promise.all(cluster.replicas.map((replica) => httpAnnounce(replica, { infoHash: randomId() })))
  assert.deepEqual([...group.responseCounts.values()], [1, 1, ...infoHashes.map(() => 1)])
}

export async function checkPasskeys(cluster: ShardedCluster): Promise<string> {
  const edge = cluster.replicas.at(-1)!
  const torrents = await newTorrentPerShard(cluster)
  await cluster.control('ChangeSettings', { passkeys: 'PASSKEY_MODE_REQUIRED' })
  const { text } = await cluster.control<{ text: string }>('AddPasskey', { name: 'ann' })
  const waitForAll = (kind: string, passkey: string, fields: object) =>
    Promise.all(
      torrents.map((infoHash) =>
        until(`an announce gets the response "${kind}"`, TIMEOUT_MS, async () => {
          const response = await httpAnnounce(edge, { infoHash, peerId: infoHash, ...fields }, passkey)
          return response.kind === kind && response.status === 200
        }),
      ),
    )
  await waitForAll('failure', '', {})
  await waitForAll('announce', text, {})
  await waitForAll('announce', text, { event: '', uploaded: 1000 })
  await until('the totals are the sum over all shards', TIMEOUT_MS, async () => {
    const { passkey } = await edge.control<{ passkey: { uploadedBytes?: string } }>('GetPasskey', {
      name: 'ann',
    })
    return passkey.uploadedBytes === String(1000 * torrents.length)
  })
  type Feed = { transfers?: { uploadedBytes?: string }[]; nextCursor: string }
  const { transfers = [], nextCursor } = await edge.control<Feed>('ReadTransfers', {})
  assert.equal(transfers.filter(({ uploadedBytes }) => uploadedBytes === '1000').length, torrents.length)
  assert.deepEqual((await cluster.control<Feed>('ReadTransfers', { cursor: nextCursor })).transfers ?? [], [])
  const browser = await Browser.open(edge, text)
  assert.equal(Object.keys(await browser.scrape(torrents)).length, torrents.length)
  browser.close()
  assert.equal((await httpScrape(edge, torrents, text)).files.size, torrents.length)
  const revocationMs = await measureRevocation(cluster, 'ann', text)
  await waitForAll('failure', text, { event: '' })
  await cluster.control('ChangeSettings', { passkeys: 'PASSKEY_MODE_OFF' })
  for (const replica of cluster.replicas)
    await until(
      'passkeys are off',
      TIMEOUT_MS,
      async () => (await httpAnnounce(replica, { infoHash: randomId() })).kind === 'announce',
    )
  return `all ${cluster.replicas.length} replicas rejected a passkey ${revocationMs.toFixed(0)} ms after the call that revoked it`
}

/**
 * Revokes a passkey. Resolves with the time until every replica rejects it for a torrent of its own shard.
 */
async function measureRevocation(cluster: ShardedCluster, name: string, passkey: string): Promise<number> {
  const torrents = await newTorrentPerShard(cluster)
  const startMs = performance.now()
  await cluster.control('RevokePasskey', { name })
  const waitForRejection = (replica: Replica, infoHash: Uint8Array) =>
    until(
      `${replica.name} rejects the passkey`,
      TIMEOUT_MS,
      async () => {
        const { status, files } = await httpScrape(replica, [infoHash], passkey)
        return status === 200 && files.size === 0
      },
      20,
    )
  await Promise.all(
    [...cluster.shards.keys()]
      .sort()
      .flatMap((id, i) =>
        cluster.shards.get(id)!.all.map((replica) => waitForRejection(replica, torrents[i]!)),
      ),
  )
  return performance.now() - startMs
}

/** Kills all but one replica of a shard. Only its own torrents may be affected, at any replica. */
export async function checkShardWithoutQuorum(cluster: ShardedCluster, shard: number): Promise<void> {
  const healthyShard = [...cluster.shards.keys()].sort().findLast((id) => id !== shard)!
  const [survivor, ...killed] = cluster.shards.get(shard)!.all as [Replica, ...Replica[]]
  const other = cluster.shards.get(healthyShard)!.all[0]!
  const [lost, healthy] = [await newTorrentIn(cluster, shard), await newTorrentIn(cluster, healthyShard)]
  const browser = await Browser.open(other)
  await browser.announce(lost)
  for (const infoHash of [lost, healthy]) await httpAnnounce(other, { infoHash })
  for (const { program } of killed) program.kill('SIGKILL')
  await until('the lease ends', TIMEOUT_MS, async () => (await trackerStats(survivor))?.serving === false)
  const group = new MulticastGroup(cluster)
  let transactionId = 0
  await Promise.all([
    ...[survivor, other].map((replica) => checkDuringOutage(replica, cluster.token, lost, healthy)),
    until('multicast is served', TIMEOUT_MS, () =>
      group.request({ kind: 'connect', transactionId: ++transactionId }, 500),
    ),
  ])
  for (const replica of killed) replica.restart()
  await until('the shard is ready', TIMEOUT_MS, () => httpGet(`http://${HOST}:${survivor.httpPort}/readyz`))
  await cluster.shards.get(shard)!.waitUntilReady()
  await cluster.healthWatcher?.probeNow(cluster.replicas)
  // The browser is still connected, so it is in the swarm without announcing again.
  await waitForLeechers(other, [lost], [2])
  browser.close()
}

async function checkDuringOutage(
  replica: Replica,
  token: string,
  lost: Uint8Array<ArrayBuffer>,
  healthy: Uint8Array<ArrayBuffer>,
): Promise<void> {
  const rpc = rpcClient(replica, token)
  const browser = await Browser.open(replica)
  const udp = withUdpClient(replica, async (client) => {
    assert.equal((await client.tryAnnounce({ infoHash: healthy }, TIMEOUT_MS))?.kind, 'announce')
    const responses = await Promise.all([
      client.tryAnnounce({ infoHash: lost }, SILENCE_MS),
      client.tryScrape([healthy, lost], SILENCE_MS),
      client.tryScrape([healthy], TIMEOUT_MS),
    ])
    assert.deepEqual(
      responses.map((response) => response?.kind),
      [undefined, undefined, 'scrape'],
    )
  })
  const [served, failed, mixed, alone, full, webFiles] = await Promise.all([
    httpAnnounce(replica, { infoHash: healthy }),
    httpAnnounce(replica, { infoHash: lost }),
    httpScrape(replica, [lost, healthy]),
    httpScrape(replica, [lost]),
    httpScrape(replica, []),
    browser.scrape([lost, healthy]),
    udp,
    assert.rejects(rpc.scrape({ infoHashes: [lost, healthy] }), { code: Code.Unavailable }),
    assert.rejects(rpc.listSwarms({}), { code: Code.Unavailable }),
  ])
  assert.deepEqual([served.status, failed.status, alone.status, full.status], [200, 503, 503, 503])
  assert.deepEqual([[...mixed.files.keys()], Object.keys(webFiles)], [[healthy.toHex()], [asText(healthy)]])
  assert.equal((await browser.announce(healthy))['failure reason'], undefined)
  browser.close()
}
