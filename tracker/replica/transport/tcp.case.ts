// Test members that connect over real sockets and record what they receive, so that tests wait for events
// instead of time.

import { connect } from 'node:tls'
import {
  clusterIdPrefixWords,
  type Frame,
  HEADER_BYTES,
  newRaftHeaderFields,
  RAFT_MESSAGE_FRAME,
  type RaftHeaderFields,
  writeHeader,
} from './frames/frame.ts'
import {
  decodeBatch,
  decodeBatchRejection,
  decodeRejection,
  type Hello,
  type Rejection,
} from './frames/frame-body.ts'
import { FrameDecoder } from './frames/frame-decoder.ts'
import {
  type Address,
  CHANNEL_NAMES,
  type Channel,
  type Peer,
  type ProcessWithSameMemberId,
  type StreamBegin,
  type StreamSink,
  type TransportCallbacks,
} from './frames/types.ts'
import { derivePsk, NetworkKeys, pskClientOptions } from './psk.ts'
import { type TcpOptions, TcpTransport } from './tcp.ts'

export const CLUSTER_ID = '0123456789abcdef0123456789abcdef'
export const NETWORK_KEY = 'a network key that is long enough, first'
export const OTHER_NETWORK_KEY = 'a network key that is long enough, second'

export function networkKeysOf(...keys: string[]) {
  return new NetworkKeys(keys)
}

/** Returns a minimal raftpb.Message: type, to, from, term and a marker. */
export function raftMessageOf(type: number, marker: number, term = 1): Uint8Array {
  return Uint8Array.of(8, type, 16, 2, 24, 1, 32, term, 0x30, marker & 0x7f)
}

export class TestMember implements TransportCallbacks {
  readonly id: number
  readonly transport: TcpTransport
  /** Text descriptions of the received frames, in order. */
  receivedFrames: string[] = []
  callbackEvents: string[] = []
  socketReadCount = 0
  admissionHandler: (hello: Hello, rival: ProcessWithSameMemberId | null) => Rejection | null = () => null
  streamBeginHandler: (begin: StreamBegin) => StreamSink | Rejection = () => ({
    code: 'malformed',
    message: 'no',
  })
  queryHandler: (query: Uint8Array) => Promise<Uint8Array> = async (q) => q
  frameObserver: (frame: Frame) => void = () => {}
  raftHeaderOverrides: Partial<RaftHeaderFields> = {}
  address: Address = { host: '127.0.0.1', port: 0 }
  private eventWaiters: (() => void)[] = []

  constructor(id: number, options: Partial<TcpOptions> = {}) {
    this.id = id
    this.transport = new TcpTransport({
      localIdentity: { clusterId: CLUSTER_ID, id, name: `r${id}`, maxClusterVersion: 1, incarnation: 1 },
      listen: this.address,
      networkKeys: networkKeysOf(NETWORK_KEY),
      callbacks: this,
      now: () => performance.now(),
      random: () => 0.5,
      keepaliveMs: 1000,
      // Allow many missed keepalives, so that a busy machine does not time out a connection and lose its
      // queue.
      maxMissedKeepalives: 600,
      ...options,
    })
  }

  async open(): Promise<this> {
    this.address = await this.transport.listen()
    return this
  }

  get peer(): Peer {
    return { id: this.id, name: `r${this.id}`, address: this.address }
  }

  /** Resolves once `test` returns true. It is checked after each event. */
  async waitUntil(test: () => boolean): Promise<void> {
    while (!test()) await new Promise<void>((resolve) => this.eventWaiters.push(resolve))
  }

  waitForConnection(member: number): Promise<void> {
    return this.waitUntil(() => this.peerStatusOf(member)?.state === 'connected')
  }

  peerStatusOf(member: number) {
    return this.transport.status().find((p) => p.id === member)
  }

  onFrame(frame: Frame): void {
    this.frameObserver(frame)
    this.receivedFrames.push(`${frame.from}: ${describeFrame(frame)}`)
    this.wakeEventWaiters()
  }
  onReadFinished(): void {
    this.socketReadCount++
  }
  fillRaftHeaderFields(_to: number, stamp: RaftHeaderFields): void {
    Object.assign(stamp, this.raftHeaderOverrides)
  }
  rejectionForHello(hello: Hello, rival: ProcessWithSameMemberId | null): Rejection | null {
    return this.admissionHandler(hello, rival)
  }
  onChannelUp(member: number, channel: Channel): void {
    this.recordEvent(`up ${member} ${CHANNEL_NAMES[channel]}`)
  }
  onChannelDown(member: number, channel: Channel): void {
    this.recordEvent(`down ${member} ${CHANNEL_NAMES[channel]}`)
  }
  onMemberStarted(member: number, incarnation: number): void {
    this.recordEvent(`started ${member} ${incarnation}`)
  }
  onRejectedByMember(member: number, rejection: Rejection): void {
    this.recordEvent(`refused by ${member}: ${rejection.code}: ${rejection.message}`)
  }
  onConnectionStateChanged(_member: number): void {
    this.wakeEventWaiters()
  }
  onIncomingRejected(_from: string, message: string): void {
    this.recordEvent(`rejected incoming: ${message}`)
  }
  onStreamBegin(begin: StreamBegin): StreamSink | Rejection {
    return this.streamBeginHandler(begin)
  }
  onQuery(query: Uint8Array): Promise<Uint8Array> {
    return this.queryHandler(query)
  }

  recordEvent(event: string): void {
    this.callbackEvents.push(event)
    this.wakeEventWaiters()
  }
  private wakeEventWaiters(): void {
    for (const resolve of this.eventWaiters.splice(0)) resolve()
  }
}

/**
 * Opens a TLS connection. The test sends frames itself, and `nextFrameKind` returns the kind of
 * each response.
 */
export async function openRawConnection(port: number): Promise<{
  send(kind: number, from: number, to: number, body?: Uint8Array): void
  write(bytes: Uint8Array): void
  nextFrameKind(): Promise<string>
  close(): void
}> {
  const socket = connect(port, '127.0.0.1', pskClientOptions(derivePsk(NETWORK_KEY)))
  const decoder = new FrameDecoder(65_536)
  const received: string[] = []
  let wake = (): void => {}
  socket.on('data', (piece: Buffer) => {
    decoder.push(piece)
    for (let f = decoder.nextFrame(); f !== null; f = decoder.nextFrame())
      received.push(`${f.kind} ${decodeRejection(f.body)?.code ?? ''}`.trim())
    wake()
  })
  socket.on('error', () => {})
  socket.on('close', () => {
    received.push('closed')
    wake()
  })
  await new Promise<void>((resolve) => socket.once('secureConnect', () => resolve()))
  const { high, low } = clusterIdPrefixWords(CLUSTER_ID)
  return {
    send: (kind, from, to, body = new Uint8Array(0)) => {
      const frame = new Uint8Array(HEADER_BYTES + body.length)
      const head = {
        kind,
        maxClusterVersion: 1,
        clusterIdHighWord: high,
        clusterIdLowWord: low,
        from,
        to,
        senderTimestampUs: 0,
      }
      writeHeader(new DataView(frame.buffer), 0, head, newRaftHeaderFields(), body.length)
      frame.set(body, HEADER_BYTES)
      socket.write(frame)
    },
    write: (bytes) => socket.write(bytes),
    nextFrameKind: async () => {
      while (received.length === 0)
        await new Promise<void>((resolve) => {
          wake = resolve
        })
      return received.shift()!
    },
    close: () => void socket.destroy(),
  }
}

function describeFrame(frame: Frame): string {
  if (frame.kind === RAFT_MESSAGE_FRAME) return `raft ${frame.body[1]}/${frame.body[9]}`
  const batch = decodeBatch(frame.body)
  if (batch !== null) return `batch ${batch.incarnation}.${batch.number} ${batch.encodedBatch.length} bytes`
  const notice = decodeBatchRejection(frame.body)
  return notice === null ? `kind ${frame.kind}` : `notice ${notice.incarnation}.${notice.number}`
}

/**
 * Runs `body` with members that are all connected to each other, unless `alone` is set. Always closes them
 * afterwards.
 */
export async function withMembers(
  options: readonly Partial<TcpOptions>[],
  body: (...members: TestMember[]) => Promise<void>,
  alone = false,
): Promise<void> {
  const members = options.map((o, i) => new TestMember(i + 1, o))
  try {
    for (const m of members) await m.open()
    if (!alone) {
      for (const m of members) m.transport.setPeers(members.map((x) => x.peer))
      for (const m of members) for (const x of members) if (x !== m) await m.waitForConnection(x.id)
    }
    await body(...members)
  } finally {
    for (const m of members) await m.transport.close()
  }
}
