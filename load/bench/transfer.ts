// Benchmark: `npm run bench -- transfer [million peers, default 10]`. Measures how fast a snapshot of the
// swarm table reaches a new member, and how long the sender's event loop pauses meanwhile. For comparison, it
// also copies the same number of bytes over plain TCP, over TLS and to disk. It uses one snapshot stream with
// real sockets, TLS and disks; load/ benchmarks whole clusters.

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import * as tls from 'node:tls'
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads'
import { createBulkFileWriter } from '@skep/tracker/replica/log/bulk-file.ts'
import { levelDbDisk } from '@skep/tracker/replica/log/leveldb.ts'
import type { LogStore, SnapshotRecord } from '@skep/tracker/replica/log/log.ts'
import { openLog } from '@skep/tracker/replica/log/store.ts'
import { restoreSnapshot } from '@skep/tracker/replica/ready-loop/snapshots.ts'
import { TransferReceiver } from '@skep/tracker/replica/snapshot/receive.ts'
import { encodeStreamHeader, packChunksIntoParts } from '@skep/tracker/replica/snapshot/transfer.ts'
import { parseNetworkKeyFile } from '@skep/tracker/replica/transport/auth/psk.ts'
import { BULK_CHANNEL, type TransportCallbacks } from '@skep/tracker/replica/transport/frames/types.ts'
import { TcpTransport } from '@skep/tracker/replica/transport/tcp.ts'
import { BatchWriter, batchEntry, bootstrapEntry } from '@skep/tracker/swarm/entries/entry.ts'
import { SwarmMachine } from '@skep/tracker/swarm/machine/machine.ts'
import {
  allocateTableBuffers,
  type TableLimits,
  tableLimitsForMemory,
} from '@skep/tracker/swarm/table/layout.ts'
import { DEFAULT_SETTINGS } from '@skep/tracker/swarm/table/settings.ts'
import { Store } from '@skep/tracker/swarm/table/store.ts'

const CLUSTER_ID = '00112233445566778899aabbccddeeff'
const NETWORK_KEYS = parseNetworkKeyFile('a key for measuring only')
const SENDER_ID = 1
const RECEIVER_ID = 2
const CONF_STATE = {
  voters: [SENDER_ID],
  learners: [RECEIVER_ID],
  votersOutgoing: [],
  learnersNext: [],
  autoLeave: false,
}
const PLAIN_COPY_LABEL = 'plain TCP copy, discarded'
const COPY_CHUNK = Buffer.alloc(256 * 1024, 1)
/** Baseline: Node's TLS with the replicas' cipher suite, without our transport. */
const BASELINE_TLS_OPTIONS = { ciphers: 'TLS_AES_128_GCM_SHA256', minVersion: 'TLSv1.3' } as const
const BASELINE_TLS_KEY = Buffer.alloc(32, 1)
const now = (): number => performance.now()

const createSwarmMachine = (limits: TableLimits): SwarmMachine =>
  new SwarmMachine(
    new Store(allocateTableBuffers(limits, true)),
    { onChangesApplied: () => {}, onBatch: () => {} },
    () => {},
    () => null,
  )

const createReceiver = (more: Partial<TransportCallbacks>): TransportCallbacks => ({
  onFrame: () => {},
  onReadFinished: () => {},
  fillRaftHeaderFields: () => {},
  rejectionForHello: () => null,
  onChannelUp: () => {},
  onChannelDown: () => {},
  onMemberStarted: () => {},
  onRejectedByMember: () => {},
  onConnectionStateChanged: () => {},
  onIncomingRejected: () => {},
  onStreamBegin: () => ({ code: 'malformed', message: 'not available' }),
  onQuery: async () => new Uint8Array(),
  ...more,
})

const openTransport = async (
  id: number,
  callbacks: TransportCallbacks,
): Promise<{ transport: TcpTransport; port: number }> => {
  const localIdentity = { clusterId: CLUSTER_ID, id, name: `r${id}`, maxClusterVersion: 1, incarnation: 1 }
  const listen = { host: '127.0.0.1', port: 0 }
  const transport = new TcpTransport({
    localIdentity,
    listen,
    callbacks,
    now,
    security: { keys: () => NETWORK_KEYS },
    random: Math.random,
    keepaliveMs: 1000,
    maxMissedKeepalives: 5,
  })
  return { transport, port: (await transport.listen()).port }
}

/** Runs the new member, which writes the stream to disk and then restores it into a table. */
const runReceiver = async (): Promise<void> => {
  const { dir, limits, senderPort } = workerData as { dir: string; limits: TableLimits; senderPort: number }
  const log = await openLog(levelDbDisk(dir), { group: 0, allowUnsyncedWrites: false })
  const machine = createSwarmMachine(limits)
  const receiver = new TransferReceiver({
    log,
    now,
    term: () => 1,
    commitIndex: () => 0,
    installSnapshot: (_message, record) => void installSnapshot(log, machine, record!),
  })
  const { transport, port } = await openTransport(
    RECEIVER_ID,
    createReceiver({ onStreamBegin: (begin) => receiver.acceptSnapshotStream(begin) }),
  )
  transport.setPeers([{ id: SENDER_ID, name: 'r1', address: { host: '127.0.0.1', port: senderPort } }])
  const sealed = tls.createServer(
    { ...BASELINE_TLS_OPTIONS, pskCallback: () => BASELINE_TLS_KEY },
    discardIncoming,
  )
  parentPort!.postMessage({
    port,
    plain: await listenOnFreePort(createServer(discardIncoming)),
    sealed: await listenOnFreePort(sealed),
  })
}

const discardIncoming = (socket: Socket): void =>
  void socket.on('data', () => {}).on('end', () => socket.end('.'))

const listenOnFreePort = (server: Server): Promise<number> =>
  new Promise((done) => server.listen(0, '127.0.0.1', () => done((server.address() as AddressInfo).port)))

/** Sends `bytes` bytes and waits until the other side has received them all. */
const sendBytes = async (socket: Socket, bytes: number): Promise<void> => {
  for (let sent = 0; sent < bytes; sent += COPY_CHUNK.length)
    if (!socket.write(COPY_CHUNK)) await once(socket, 'drain')
  await once(socket.end(), 'data')
}

const installSnapshot = async (
  log: LogStore,
  machine: SwarmMachine,
  record: SnapshotRecord,
): Promise<void> => {
  await log.append({
    hardState: { term: 1, vote: 0, commit: record.index },
    entries: [],
    snapshot: record,
    mustSync: true,
  })
  const startedAt = now()
  await restoreSnapshot(log, machine)
  parentPort!.postMessage({ restoredMs: now() - startedAt })
}

/**
 * Adds new peers to the table at a steady rate. The longest gap between timer ticks is the delay that a
 * response would have had.
 */
class NewPeerLoad {
  longestPauseMs = 0
  private readonly machine: SwarmMachine
  private readonly writer = new BatchWriter(1 << 20)
  private readonly words = new Int32Array(24 * 4096)
  private lastSequenceNumber = 0
  private addedPeerCount = 0
  private timer: NodeJS.Timeout | null = null

  constructor(machine: SwarmMachine) {
    this.machine = machine
  }

  addPeers(count: number): void {
    const { words, writer } = this
    for (let i = 0; i < count; i++) {
      const n = ++this.addedPeerCount
      const at = i * 24
      words.fill(0, at, at + 24)
      words[at] = 1 | (((n % 60_000) + 1) << 16)
      words[at + 1] = Math.imul(n, 0x9e3779b1) | 1
      for (let k = 5; k < 10; k++) words[at + k] = Math.imul((n % 200_000) + 1, 0x85ebca6b + k)
    }
    writer.beginBatch(7, 1, ++this.lastSequenceNumber)
    writer.addChanges(0, { words, at: (k) => k * 24 }, 0, count)
    this.machine.apply(this.lastSequenceNumber + 2, 1, batchEntry(1000, [writer.bytes()]))
  }

  start(): void {
    this.longestPauseMs = 0
    let last = now()
    this.timer = setInterval(() => {
      const at = now()
      this.longestPauseMs = Math.max(this.longestPauseMs, at - last)
      last = at
      this.addPeers(50)
    }, 1)
  }

  stop(): number {
    clearInterval(this.timer!)
    return this.longestPauseMs
  }
}

/**
 * Times steps and prints one line for each. CPU time covers both sides, which are threads of this process.
 */
class StepTimer {
  private cpuAtStart = process.cpuUsage()
  private startedMs = now()

  begin(): void {
    this.cpuAtStart = process.cpuUsage()
    this.startedMs = now()
  }

  /** Prints the step's result and starts timing the next one. */
  end(what: string, bytes: number, more: { pauseMs?: number; ms?: number } = {}): void {
    const { pauseMs, ms = now() - this.startedMs } = more
    const { user, system } = process.cpuUsage(this.cpuAtStart)
    const speed = `${(ms / 1000).toFixed(2)} s, ${(bytes / ms / 1000).toFixed(0)} MB/s`
    const cpuCost = `${(((user + system) * 1000) / bytes).toFixed(2)} ns of CPU per byte`
    const pause = pauseMs === undefined ? '' : `, longest pause ${pauseMs.toFixed(1)} ms`
    console.log(`${what.padEnd(34)} ${speed}, ${cpuCost}${pause}`)
    this.begin()
  }
}

const printBaselines = async (ports: Record<string, number>, path: string, bytes: number): Promise<void> => {
  const steps = new StepTimer()
  await sendBytes(connect(ports.plain!, '127.0.0.1'), bytes)
  steps.end(PLAIN_COPY_LABEL, bytes)
  const pskCallback = () => ({ psk: BASELINE_TLS_KEY, identity: 'bare' })
  await sendBytes(
    tls.connect({ ...BASELINE_TLS_OPTIONS, host: '127.0.0.1', port: ports.sealed!, pskCallback }),
    bytes,
  )
  steps.end('bare TLS copy, discarded', bytes)
  const file = await createBulkFileWriter(path)
  for (let written = 0; written < bytes; written += COPY_CHUNK.length) await file.write([COPY_CHUNK])
  await file.finish()
  steps.end('bare write, synced', bytes)
}

const runSender = async (millions: number): Promise<void> => {
  const dir = mkdtempSync(join(tmpdir(), 'skep-bench-transfer-'))
  const limits = tableLimitsForMemory(Math.max(64, millions * 60) << 20, false)
  const machine = createSwarmMachine(limits)
  const bootstrap = {
    clusterId: CLUSTER_ID,
    hashSeed: randomBytes(4).readInt32LE(),
    idKey: [1, 2] as const,
    limits,
  }
  machine.apply(2, 1, bootstrapEntry({ ...bootstrap, settings: DEFAULT_SETTINGS, level: 1 }))
  const work = new NewPeerLoad(machine)
  for (let i = 0; i < millions * 1e6; i += 4000) work.addPeers(4000)
  const log = await openLog(levelDbDisk(join(dir, 'a')), { group: 0, allowUnsyncedWrites: false })

  work.start()
  await new Promise((resolve) => setTimeout(resolve, 1000))
  const alone = work.stop()
  work.start()
  const steps = new StepTimer()
  const writer = await log.createSnapshot({ index: 9, term: 1, confState: CONF_STATE }, true)
  const state = machine.snapshot()
  for await (const chunk of state.chunks()) await writer.write(chunk)
  const record = await writer.commit()
  const { bytes } = record
  console.log(
    `${millions}M peers: ${(bytes / 1e6).toFixed(0)} MB, while adding 50,000 peers/s; longest pause without a transfer: ${alone.toFixed(1)} ms`,
  )
  steps.end('snapshot taken, synced', bytes, { pauseMs: work.stop() })

  let opened: () => void
  const up = new Promise<void>((resolve) => (opened = resolve))
  const { transport, port: senderPort } = await openTransport(
    SENDER_ID,
    createReceiver({ onChannelUp: (_member, channel) => void (channel === BULK_CHANNEL && opened()) }),
  )
  const worker = new Worker(new URL(import.meta.url), {
    workerData: { dir: join(dir, 'b'), limits, senderPort },
  })
  const nextMessage = (): Promise<Record<string, number>> =>
    new Promise((resolve) => worker.once('message', resolve))
  const ports = await nextMessage()
  transport.setPeers([{ id: RECEIVER_ID, name: 'r2', address: { host: '127.0.0.1', port: ports.port! } }])
  await up

  steps.begin()
  await sendBytes(connect(ports.plain!, '127.0.0.1'), bytes)
  steps.end(PLAIN_COPY_LABEL, bytes)
  const restored = nextMessage()
  work.start()
  const out = transport.openStream(
    0,
    RECEIVER_ID,
    encodeStreamHeader(record, encodeMsgSnap(record)),
    record.bytes,
  )
  await out.firstNeededChunk
  for await (const part of packChunksIntoParts(log.readSnapshot(record))) {
    await out.write(part)
    await new Promise((resolve) => setImmediate(resolve))
  }
  await out.end()
  steps.end('sent over TLS, synced by the receiver', bytes, { pauseMs: work.stop() })
  steps.end('restored into its table', bytes, { ms: (await restored).restoredMs! })
  await printBaselines(ports, join(dir, 'bare'), bytes)
  await worker.terminate()
  await transport.close()
  await log.close()
  rmSync(dir, { recursive: true, force: true })
  process.exit(0)
}

/** Encodes a MsgSnap for the record, as the Raft core would. */
const encodeMsgSnap = (record: SnapshotRecord): Uint8Array => {
  const varint = (n: number): number[] => (n < 128 ? [n] : [(n % 128) | 128, ...varint(Math.floor(n / 128))])
  const field = (number: number, b: ArrayLike<number>): number[] => [
    (number << 3) | 2,
    ...varint(b.length),
    ...Array.from(b),
  ]
  const meta = [...field(1, []), 16, ...varint(record.index), 24, ...varint(record.term)]
  const snapshot = [...field(1, Buffer.from(JSON.stringify(record))), ...field(2, meta)]
  return Uint8Array.from([8, 7, 16, RECEIVER_ID, 24, SENDER_ID, 32, 1, ...field(9, snapshot)])
}

await (isMainThread ? runSender(Number(process.argv[2] ?? 10)) : runReceiver())
