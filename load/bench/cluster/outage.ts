// Measures the client-visible outage when the leader is killed, and the added latency of a planned leadership
// transfer. A light, steady load on every replica records the time of each request and response. An outage is
// reported as the longest gap between responses, and a transfer as the highest latency.

import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Replica, Replicas } from '@skep/testing/harness/cluster/replicas.ts'
import { announceRequest } from '@skep/testing/harness/udp-client.ts'
import { decodeUdpResponse, encodeRequest } from '@skep/wire/tracker/udp-tracker.ts'
import { median } from '../../stats/statistics.ts'
import type { ClusterSettings } from './measurements.ts'
import { openCluster } from './replicas.ts'

const HOST = '127.0.0.1'
/** Interval between requests to one replica. Announces of new peers alternate with scrapes. */
const REQUEST_INTERVAL_MS = 2
/**
 * Sockets per replica. After an outage all pending responses arrive at once, and one receive buffer would
 * drop some.
 */
const SOCKETS_PER_REPLICA = 8
const BUFFER_BYTES = 4 << 20
const CONNECTION_ID_RENEW_MS = 45_000
/** A request without a response for this long counts as unanswered. */
const RESPONSE_TIMEOUT_MS = 6000
/**
 * The cluster has recovered once every survivor has responded promptly to announces of new peers for this
 * long.
 */
const STABLE_AFTER_RECOVERY_MS = 500
const MAX_OUTAGE_MS = 30_000
const BASELINE_MS = 1000
const LEADERSHIP_TRANSFER_MS = 1500

type ProbeRequest = { readonly isNewPeerAnnounce: boolean; readonly sentAtMs: number; respondedAtMs: number }
type MemberProbe = {
  readonly member: Replica
  readonly sockets: readonly Socket[]
  readonly requestCount: Map<number, ProbeRequest>
  sentRequests: ProbeRequest[]
  connectionId: bigint
  connectionIdReceivedAtMs: number
}

/** Sends requests to every member continuously, and records their times. */
class ClusterProbe {
  readonly probes: MemberProbe[] = []
  private readonly runId = Math.floor(Math.random() * 2 ** 32)
  private lastTransactionId = 0
  private timer: NodeJS.Timeout | undefined
  private nextSendAtMs = 0

  async start(members: readonly Replica[]): Promise<void> {
    for (const member of members) {
      const sockets = Array.from({ length: SOCKETS_PER_REPLICA }, () => createSocket('udp4'))
      const target: MemberProbe = {
        member,
        sockets,
        requestCount: new Map(),
        sentRequests: [],
        connectionId: 0n,
        connectionIdReceivedAtMs: -Infinity,
      }
      for (const socket of sockets) {
        socket.bind(0, HOST)
        await once(socket, 'listening')
        socket.on('error', () => {})
        socket.on('message', (bytes) => this.onResponse(target, bytes))
        socket.setRecvBufferSize(BUFFER_BYTES)
      }
      this.probes.push(target)
    }
    this.nextSendAtMs = performance.now()
    this.timer = setInterval(() => this.sendDueRequests(), REQUEST_INTERVAL_MS)
  }

  stop(): void {
    clearInterval(this.timer)
    for (const { sockets } of this.probes) for (const socket of sockets) socket.close()
  }

  probeFor(member: Replica): MemberProbe {
    return this.probes.find((target) => target.member === member)!
  }

  clearRequests(): void {
    for (const target of this.probes) target.sentRequests = []
  }

  private sendDueRequests(): void {
    const now = performance.now()
    this.nextSendAtMs = Math.max(this.nextSendAtMs, now - 20)
    for (; this.nextSendAtMs <= now; this.nextSendAtMs += REQUEST_INTERVAL_MS)
      for (const target of this.probes) this.sendRequest(target, now)
  }

  private sendRequest(target: MemberProbe, now: number): void {
    const transactionId = (this.lastTransactionId = (this.lastTransactionId + 1) & 0x7fffffff)
    const socket = target.sockets[(transactionId >>> 2) % SOCKETS_PER_REPLICA]!
    const send = (bytes: Uint8Array): void => socket.send(bytes, target.member.udpPort, HOST)
    // A connection ID is valid at every replica and these sockets share one address, so one ID serves them
    // all.
    if (
      now - target.connectionIdReceivedAtMs > CONNECTION_ID_RENEW_MS &&
      transactionId % 16 < this.probes.length
    )
      send(encodeRequest({ kind: 'connect', transactionId }))
    if (target.connectionId === 0n) return
    const isNewPeerAnnounce = transactionId % 2 === 0
    const asked: ProbeRequest = { isNewPeerAnnounce, sentAtMs: now, respondedAtMs: Number.NaN }
    target.requestCount.set(transactionId, asked)
    target.sentRequests.push(asked)
    const infoHash = Buffer.alloc(20, 0x5c)
    infoHash.writeUInt32BE(this.runId, 0)
    infoHash.writeUInt32BE(transactionId >>> 5, 4)
    const connectionId = target.connectionId
    if (!isNewPeerAnnounce) {
      send(encodeRequest({ kind: 'scrape', connectionId, transactionId, infoHashes: [infoHash] }))
      return
    }
    const peerId = Buffer.alloc(20, 0x2d)
    peerId.writeUInt32BE(transactionId, 12)
    const port = 2000 + (transactionId % 60_000)
    send(
      encodeRequest(
        announceRequest({
          connectionId,
          transactionId,
          infoHash,
          peerId,
          key: transactionId,
          numWant: 10,
          port,
        }),
      ),
    )
  }

  private onResponse(target: MemberProbe, bytes: Buffer): void {
    const response = decodeUdpResponse(bytes, 4)
    const now = performance.now()
    if (response.kind === 'connect') {
      for (const each of this.probes) {
        each.connectionId = response.connectionId
        each.connectionIdReceivedAtMs = now
      }
      return
    }
    if (response.kind !== 'announce' && response.kind !== 'scrape') return
    const asked = target.requestCount.get(response.transactionId >>> 0)
    if (asked === undefined) return
    asked.respondedAtMs = now
    target.requestCount.delete(response.transactionId >>> 0)
    for (const [number, old] of target.requestCount) {
      if (now - old.sentAtMs < 2 * RESPONSE_TIMEOUT_MS) break
      target.requestCount.delete(number)
    }
  }
}

/** Returns the longest gap between responses from `fromMs` to `toMs`. */
export function longestGapMs(answeredMs: readonly number[], fromMs: number, toMs: number): number {
  const inside = answeredMs.filter((at) => at > fromMs && at < toMs).sort((a, b) => a - b)
  let last = fromMs
  let longest = 0
  for (const at of [...inside, toMs]) {
    longest = Math.max(longest, at - last)
    last = at
  }
  return longest
}

export type OutageRow = {
  readonly keepaliveMs: number
  readonly leaderKillCount: number
  /**
   * For each kill, the longest gap between responses at any survivor, in milliseconds. `writeOutageMs` counts
   * only announces of new peers.
   */
  readonly outageMs: readonly number[]
  readonly writeOutageMs: readonly number[]
  readonly unansweredRequestCount: number
  /** Number of requests sent to the survivors during all outages. */
  readonly requestCount: number
}

/** Kills the leader repeatedly. The killed replica is restarted before the next kill. */
export async function measureOutage(settings: ClusterSettings, keepaliveMs: number): Promise<OutageRow> {
  settings.print(`== kill -9 of the leader, keepalive ${keepaliveMs} ms`)
  const cluster = await openCluster(settings.folder, settings.replicas, [
    ...['--keepalive', `${keepaliveMs}ms`],
  ])
  const probe = new ClusterProbe()
  const [outageMs, writeOutageMs]: [number[], number[]] = [[], []]
  let [unansweredRequestCount, requestCount] = [0, 0]
  try {
    await probe.start(cluster.all)
    await sleep(BASELINE_MS)
    for (let kill = 0; kill < settings.leaderKillCount; kill++) {
      const leader = await cluster.waitForLeader()
      probe.clearRequests()
      await sleep(200)
      const survivors = cluster.all
        .filter((member) => member !== leader)
        .map((member) => probe.probeFor(member))
      const killedMs = performance.now()
      process.kill(leader.program.pid, 'SIGKILL')
      const recoveredMs = await waitForRecovery(survivors, killedMs)
      const times = (target: MemberProbe, join: boolean): number[] =>
        target.sentRequests
          .filter((one) => one.respondedAtMs > 0 && (one.isNewPeerAnnounce || !join))
          .map((one) => one.respondedAtMs)
      outageMs.push(
        Math.max(...survivors.map((target) => longestGapMs(times(target, false), killedMs, recoveredMs))),
      )
      writeOutageMs.push(
        Math.max(...survivors.map((target) => longestGapMs(times(target, true), killedMs, recoveredMs))),
      )
      const during = survivors.flatMap((target) =>
        target.sentRequests.filter((one) => one.sentAtMs > killedMs && one.sentAtMs < recoveredMs),
      )
      await leader.program.exited
      leader.restart()
      await cluster.waitUntilReady()
      await sleep(BASELINE_MS)
      const lost = during.filter((one) => Number.isNaN(one.respondedAtMs)).length
      unansweredRequestCount += lost
      requestCount += during.length
      settings.print(
        `kill ${kill + 1} of ${settings.leaderKillCount} (${leader.name}): ${writeOutageMs.at(-1)!.toFixed(0)} ms without a committed write, ${outageMs.at(-1)!.toFixed(0)} ms without responses, ${lost} requests lost`,
      )
    }
    return {
      keepaliveMs,
      leaderKillCount: settings.leaderKillCount,
      outageMs,
      writeOutageMs,
      unansweredRequestCount,
      requestCount,
    }
  } finally {
    probe.stop()
    await cluster.stop()
  }
}

/**
 * Waits until the survivors have responded promptly to announces of new peers for `STABLE_AFTER_RECOVERY_MS`,
 * and returns that time.
 */
async function waitForRecovery(survivors: readonly MemberProbe[], killedMs: number): Promise<number> {
  for (;;) {
    await sleep(20)
    const now = performance.now()
    // The outage may start up to a lease after the kill, so responses from just after the kill do not show
    // recovery.
    const recovered = survivors.every((target) => {
      const joins = target.sentRequests.filter(
        (one) =>
          one.isNewPeerAnnounce && one.sentAtMs > now - STABLE_AFTER_RECOVERY_MS && one.sentAtMs < now - 100,
      )
      const quick =
        joins.length > 20 &&
        joins.every((one) => one.respondedAtMs - one.sentAtMs < STABLE_AFTER_RECOVERY_MS / 2)
      return quick
    })
    if (recovered && now - killedMs > STABLE_AFTER_RECOVERY_MS * 2) return now
    if (now - killedMs > MAX_OUTAGE_MS) throw new Error('the surviving replicas did not resume responding')
  }
}

export type LeadershipTransferRow = {
  readonly transferCount: number
  readonly requestCount: number
  readonly unansweredRequestCount: number
  /**
   * For each transfer, the highest latency minus the highest in an equally long period before it, in
   * milliseconds.
   */
  readonly addedLatencyMs: readonly number[]
  readonly maxLatencyMs: readonly number[]
  /** Highest latency in the period before each transfer. */
  readonly maxLatencyBeforeTransferMs: readonly number[]
}

/** Measures planned leadership transfers under load. */
export async function measureLeadershipTransfer(settings: ClusterSettings): Promise<LeadershipTransferRow> {
  settings.print('== planned leadership transfer')
  const cluster: Replicas = await openCluster(settings.folder, settings.replicas)
  const probe = new ClusterProbe()
  const [addedLatencyMs, maxLatencyMs, maxLatencyBeforeTransferMs]: [number[], number[], number[]] = [
    [],
    [],
    [],
  ]
  let [requestCount, unansweredRequestCount] = [0, 0]
  try {
    await probe.start(cluster.all)
    await sleep(BASELINE_MS)
    for (let move = 0; move < settings.leadershipTransferCount; move++) {
      const leader = await cluster.waitForLeader()
      const others = cluster.all.filter((member) => member !== leader)
      const to = others[move % others.length]!
      probe.clearRequests()
      await sleep(LEADERSHIP_TRANSFER_MS)
      const startMs = performance.now()
      await leader.control('TransferLeadership', { member: to.name })
      await sleep(LEADERSHIP_TRANSFER_MS)
      if ((await cluster.waitForLeader()) !== to)
        throw new Error(`${to.name} is not the leader after the transfer`)
      await sleep(RESPONSE_TIMEOUT_MS / 2)
      const all = probe.probes.flatMap((target) => target.sentRequests)
      const waits = (fromMs: number): number[] =>
        all
          .filter(
            (one) =>
              one.sentAtMs >= fromMs &&
              one.sentAtMs < fromMs + LEADERSHIP_TRANSFER_MS &&
              one.respondedAtMs > 0,
          )
          .map((one) => one.respondedAtMs - one.sentAtMs)
      const [quiet, moving] = [
        Math.max(...waits(startMs - LEADERSHIP_TRANSFER_MS)),
        Math.max(...waits(startMs)),
      ]
      const during = all.filter(
        (one) => one.sentAtMs >= startMs && one.sentAtMs < startMs + LEADERSHIP_TRANSFER_MS,
      )
      requestCount += during.length
      unansweredRequestCount += during.filter((one) => Number.isNaN(one.respondedAtMs)).length
      maxLatencyMs.push(moving)
      maxLatencyBeforeTransferMs.push(quiet)
      addedLatencyMs.push(Math.max(0, moving - quiet))
    }
    settings.print(
      `${settings.leadershipTransferCount} transfers: median of the max latency ${median(maxLatencyMs).toFixed(0)} ms, ${unansweredRequestCount} requests lost`,
    )
    return {
      transferCount: settings.leadershipTransferCount,
      requestCount,
      unansweredRequestCount,
      addedLatencyMs,
      maxLatencyMs,
      maxLatencyBeforeTransferMs,
    }
  } finally {
    probe.stop()
    await cluster.stop()
  }
}
