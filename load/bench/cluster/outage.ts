// Measures the client-visible outage when the leader is killed, and the added latency of a planned leadership
// transfer. A light, steady load on every replica records the time of each request and response. An outage is
// reported as the longest gap between responses, and a transfer as the highest latency.

import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import type { LocalCluster, LocalReplica } from '@skep/testing/harness/cluster/local.ts'
import { announceRequest } from '@skep/testing/harness/udp-client.ts'
import { decodeUdpResponse, encodeRequest } from '@skep/wire/tracker/udp-tracker.ts'
import { median } from '../../stats/statistics.ts'
import type { ClusterSettings } from './measurements.ts'
import { openCluster } from './replicas.ts'

const HOST = '127.0.0.1'
/** Interval between requests to one replica. Joins and scrapes alternate. */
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
/** The cluster has recovered once every survivor has responded promptly to joins for this long. */
const STABLE_AFTER_RECOVERY_MS = 500
const MAX_OUTAGE_MS = 30_000
const BASELINE_MS = 1000
const LEADERSHIP_TRANSFER_MS = 1500

type ProbeRequest = { readonly join: boolean; readonly sentMs: number; respondedMs: number }
type MemberProbe = {
  readonly member: LocalReplica
  readonly sockets: readonly Socket[]
  readonly requested: Map<number, ProbeRequest>
  all: ProbeRequest[]
  id: bigint
  idAtMs: number
}

/** Sends requests to every member continuously, and records their times. */
class ClusterProbe {
  readonly probes: MemberProbe[] = []
  private readonly runId = Math.floor(Math.random() * 2 ** 32)
  private lastTransactionId = 0
  private timer: NodeJS.Timeout | undefined
  private nextSendAtMs = 0

  async start(members: readonly LocalReplica[]): Promise<void> {
    for (const member of members) {
      const sockets = Array.from({ length: SOCKETS_PER_REPLICA }, () => createSocket('udp4'))
      const target: MemberProbe = {
        member,
        sockets,
        requested: new Map(),
        all: [],
        id: 0n,
        idAtMs: -Infinity,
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

  probeFor(member: LocalReplica): MemberProbe {
    return this.probes.find((target) => target.member === member)!
  }

  clearRequests(): void {
    for (const target of this.probes) target.all = []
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
    if (now - target.idAtMs > CONNECTION_ID_RENEW_MS && transactionId % 16 < this.probes.length)
      send(encodeRequest({ kind: 'connect', transactionId }))
    if (target.id === 0n) return
    const join = transactionId % 2 === 0
    const asked: ProbeRequest = { join, sentMs: now, respondedMs: Number.NaN }
    target.requested.set(transactionId, asked)
    target.all.push(asked)
    const infoHash = Buffer.alloc(20, 0x5c)
    infoHash.writeUInt32BE(this.runId, 0)
    infoHash.writeUInt32BE(transactionId >>> 5, 4)
    const connectionId = target.id
    if (!join) {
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
        each.id = response.connectionId
        each.idAtMs = now
      }
      return
    }
    if (response.kind !== 'announce' && response.kind !== 'scrape') return
    const asked = target.requested.get(response.transactionId >>> 0)
    if (asked === undefined) return
    asked.respondedMs = now
    target.requested.delete(response.transactionId >>> 0)
    for (const [number, old] of target.requested) {
      if (now - old.sentMs < 2 * RESPONSE_TIMEOUT_MS) break
      target.requested.delete(number)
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
  readonly kills: number
  /**
   * For each kill, the longest gap between responses at any survivor, in milliseconds. `joinOutageMs` counts
   * only joins.
   */
  readonly outageMs: readonly number[]
  readonly joinOutageMs: readonly number[]
  readonly unanswered: number
  /** Number of requests sent to the survivors during all outages. */
  readonly requested: number
}

/** Kills the leader repeatedly. The killed replica is restarted before the next kill. */
export async function measureOutage(settings: ClusterSettings, keepaliveMs: number): Promise<OutageRow> {
  settings.print(`== kill -9 of the leader, keepalive ${keepaliveMs} ms`)
  const cluster = await openCluster(settings.folder, settings.replicas, [
    ...['--keepalive', `${keepaliveMs}ms`],
  ])
  const probe = new ClusterProbe()
  const [outageMs, joinOutageMs]: [number[], number[]] = [[], []]
  let [unanswered, requested] = [0, 0]
  try {
    await probe.start(cluster.replicas)
    await sleep(BASELINE_MS)
    for (let kill = 0; kill < settings.kills; kill++) {
      const leader = await cluster.waitForLeader()
      probe.clearRequests()
      await sleep(200)
      const survivors = cluster.replicas
        .filter((member) => member !== leader)
        .map((member) => probe.probeFor(member))
      const killedMs = performance.now()
      process.kill(leader.program.pid, 'SIGKILL')
      const recoveredMs = await waitForRecovery(survivors, killedMs)
      const times = (target: MemberProbe, join: boolean): number[] =>
        target.all.filter((one) => one.respondedMs > 0 && (one.join || !join)).map((one) => one.respondedMs)
      outageMs.push(
        Math.max(...survivors.map((target) => longestGapMs(times(target, false), killedMs, recoveredMs))),
      )
      joinOutageMs.push(
        Math.max(...survivors.map((target) => longestGapMs(times(target, true), killedMs, recoveredMs))),
      )
      const during = survivors.flatMap((target) =>
        target.all.filter((one) => one.sentMs > killedMs && one.sentMs < recoveredMs),
      )
      await leader.program.exited
      leader.restart()
      await cluster.waitUntilReady()
      await sleep(BASELINE_MS)
      const lost = during.filter((one) => Number.isNaN(one.respondedMs)).length
      unanswered += lost
      requested += during.length
      settings.print(
        `kill ${kill + 1} of ${settings.kills} (${leader.name}): ${joinOutageMs.at(-1)!.toFixed(0)} ms without joins, ${outageMs.at(-1)!.toFixed(0)} ms without responses, ${lost} requests lost`,
      )
    }
    return { keepaliveMs, kills: settings.kills, outageMs, joinOutageMs, unanswered, requested }
  } finally {
    probe.stop()
    await cluster.stop()
  }
}

/**
 * Waits until the survivors have responded promptly to joins for `STABLE_AFTER_RECOVERY_MS`, and returns that
 * time.
 */
async function waitForRecovery(survivors: readonly MemberProbe[], killedMs: number): Promise<number> {
  for (;;) {
    await sleep(20)
    const now = performance.now()
    // The outage may start up to a lease after the kill, so responses from just after the kill do not show
    // recovery.
    const recovered = survivors.every((target) => {
      const joins = target.all.filter(
        (one) => one.join && one.sentMs > now - STABLE_AFTER_RECOVERY_MS && one.sentMs < now - 100,
      )
      const quick =
        joins.length > 20 && joins.every((one) => one.respondedMs - one.sentMs < STABLE_AFTER_RECOVERY_MS / 2)
      return quick
    })
    if (recovered && now - killedMs > STABLE_AFTER_RECOVERY_MS * 2) return now
    if (now - killedMs > MAX_OUTAGE_MS) throw new Error('the surviving replicas did not resume responding')
  }
}

export type LeadershipTransferRow = {
  readonly moves: number
  readonly requested: number
  readonly unanswered: number
  /**
   * For each transfer, the highest latency minus the highest in an equally long period before it, in
   * milliseconds.
   */
  readonly addedMs: readonly number[]
  readonly longestMs: readonly number[]
  /** Highest latency in the period before each transfer. */
  readonly baselineMs: readonly number[]
}

/** Measures planned leadership transfers under load. */
export async function measureLeadershipTransfer(settings: ClusterSettings): Promise<LeadershipTransferRow> {
  settings.print('== planned leadership transfer')
  const cluster: LocalCluster = await openCluster(settings.folder, settings.replicas)
  const probe = new ClusterProbe()
  const [addedMs, longestMs, baselineMs]: [number[], number[], number[]] = [[], [], []]
  let [requested, unanswered] = [0, 0]
  try {
    await probe.start(cluster.replicas)
    await sleep(BASELINE_MS)
    for (let move = 0; move < settings.moves; move++) {
      const leader = await cluster.waitForLeader()
      const others = cluster.replicas.filter((member) => member !== leader)
      const to = others[move % others.length]!
      probe.clearRequests()
      await sleep(LEADERSHIP_TRANSFER_MS)
      const startMs = performance.now()
      await leader.control('TransferLeadership', { member: to.name })
      await sleep(LEADERSHIP_TRANSFER_MS)
      if ((await cluster.waitForLeader()) !== to)
        throw new Error(`${to.name} is not the leader after the transfer`)
      await sleep(RESPONSE_TIMEOUT_MS / 2)
      const all = probe.probes.flatMap((target) => target.all)
      const waits = (fromMs: number): number[] =>
        all
          .filter(
            (one) =>
              one.sentMs >= fromMs && one.sentMs < fromMs + LEADERSHIP_TRANSFER_MS && one.respondedMs > 0,
          )
          .map((one) => one.respondedMs - one.sentMs)
      const [quiet, moving] = [
        Math.max(...waits(startMs - LEADERSHIP_TRANSFER_MS)),
        Math.max(...waits(startMs)),
      ]
      const during = all.filter(
        (one) => one.sentMs >= startMs && one.sentMs < startMs + LEADERSHIP_TRANSFER_MS,
      )
      requested += during.length
      unanswered += during.filter((one) => Number.isNaN(one.respondedMs)).length
      longestMs.push(moving)
      baselineMs.push(quiet)
      addedMs.push(Math.max(0, moving - quiet))
    }
    settings.print(
      `${settings.moves} transfers: median of the max latency ${median(longestMs).toFixed(0)} ms, ${unanswered} requests lost`,
    )
    return { moves: settings.moves, requested, unanswered, addedMs, longestMs, baselineMs }
  } finally {
    probe.stop()
    await cluster.stop()
  }
}
