// The flood generator. 1,000 addresses repeat one kind of request and ignore the responses. Each kind is the
// simplest request that costs a tracker a particular resource.

import { spawn } from 'node:child_process'
import { performance } from 'node:perf_hooks'
import { fileURLToPath } from 'node:url'
import type { PeerPopulation } from '../../generator/model.ts'
import { type Random, seededRandom } from '../../generator/random.ts'
import { MAX_BATCH_DATAGRAMS, MultiSourceSocket } from './multi-source-socket.ts'
import {
  hashWords,
  SourceAddresses,
  STARTED_EVENT_WORD,
  writeAnnounce,
  writeConnect,
  writeScrape,
} from './requests.ts'

export const ATTACK_KINDS = {
  connects: 'connects',
  swarm: 'announces of new peers in one torrent',
  torrents: 'announces of new peers over all torrents',
  new: 'announces that create new torrents',
  network: 'announces of new peers from one /24',
  refreshes: 'announces of the same peers',
  scrapes: 'scrapes of 20 torrents',
  http: 'scrapes of 60 torrents over HTTP',
} as const
export type AttackKind = keyof typeof ATTACK_KINDS

const ADDRESS_COUNT = 1000
/** Number of hosts in a /24. */
const HOSTS_PER_SUBNET = 254
/** Receive buffer size. Responses are read only while connecting. */
const UNREAD_BYTES = 64 << 10

/** Starts the HTTP flood in a child process. `stop` resolves to the number of responses that it received. */
export function attackByHttp(port: number, rate: number): { stop(): Promise<number> } {
  const program = fileURLToPath(new URL('./http.ts', import.meta.url))
  const child = spawn(process.execPath, [program, String(port), String(rate)], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  let output = ''
  child.stdout.on('data', (text) => {
    output += text
  })
  const ended = new Promise<number>((done) => child.once('close', () => done(Number(output))))
  return {
    stop: () => {
      child.kill('SIGTERM')
      return ended
    },
  }
}

export class Attack {
  private readonly socket: MultiSourceSocket
  private readonly random: Random
  private readonly infoHashWords: Int32Array
  private readonly randomInfoHash = new Int32Array(5)
  /** Addresses from 127.200.0.0 upward, two or three per /24. */
  private readonly spreadSources = new SourceAddresses(ADDRESS_COUNT, (n) => 200 * 65536 + n * 97 + 1)
  private readonly oneSubnetSources = new SourceAddresses(HOSTS_PER_SUBNET, (n) => 220 * 65536 + n + 1)
  private nextSequence = 0

  constructor(port: number, model: PeerPopulation, seed: number) {
    this.socket = new MultiSourceSocket(port, UNREAD_BYTES)
    this.random = seededRandom(seed)
    this.infoHashWords = hashWords(model)
  }

  /** Obtains a connection ID for every address. Returns the number of addresses that got none. */
  connect(milliseconds: number): number {
    const { socket } = this
    const until = performance.now() + milliseconds
    while (socket.receive() > 0);
    let missing = 0
    for (const sources of [this.spreadSources, this.oneSubnetSources]) {
      sources.hasConnectionId.fill(0)
      let left = sources.count
      while (left > 0 && performance.now() < until)
        for (let p = 0; p < sources.count; ) {
          let n = 0
          for (; p < sources.count && n < 16; p++)
            if (sources.hasConnectionId[p] === 0) writeConnect(socket, n++, sources.addressOffsetOf(p), p)
          socket.send(n)
          const deadline = performance.now() + 20
          while (n > 0 && performance.now() < deadline) {
            const got = Math.max(0, socket.receive())
            for (let i = 0; i < got; i++)
              if (this.storeConnectionId(sources, i * socket.wordsPerReceiveSlot)) left--
            n -= got
          }
        }
      missing += left
    }
    return missing
  }

  private storeConnectionId(sources: SourceAddresses, w: number): boolean {
    const words = this.socket.receiveSlots
    const p = words[w + 1]!
    if (words[w] !== 0 || sources.hasConnectionId[p] !== 0) return false // also rejects an unknown index
    sources.connectionIdLow[p] = words[w + 2]!
    sources.connectionIdHigh[p] = words[w + 3]!
    sources.hasConnectionId[p] = 1
    return true
  }

  /** Sends `count` requests of one kind, rotating through the addresses. */
  sendRequests(kind: AttackKind, count: number): void {
    for (let left = count; left > 0; left -= MAX_BATCH_DATAGRAMS) {
      const n = Math.min(left, MAX_BATCH_DATAGRAMS)
      for (let i = 0; i < n; i++) this.writeRequest(kind, i)
      this.socket.send(n)
    }
  }

  private writeRequest(kind: AttackKind, i: number): void {
    const { socket, infoHashWords, random } = this
    const sources = kind === 'network' ? this.oneSubnetSources : this.spreadSources
    const sequence = this.nextSequence++
    const p = sequence % sources.count
    if (kind === 'connects') writeConnect(socket, i, sources.addressOffsetOf(p), sequence)
    else if (kind === 'scrapes')
      writeScrape(socket, i, sources, p, infoHashWords, random.below(infoHashWords.length / 5))
    else this.writeAttackAnnounce(kind, i, sources, p, sequence)
  }

  private writeAttackAnnounce(
    kind: AttackKind,
    i: number,
    sources: SourceAddresses,
    p: number,
    sequence: number,
  ): void {
    const { socket, infoHashWords, random } = this
    let [torrent, at] = [infoHashWords, 0]
    if (kind === 'torrents' || kind === 'network') at = random.below(infoHashWords.length / 5) * 5
    if (kind === 'new') {
      torrent = this.randomInfoHash
      for (let j = 0; j < 5; j++) torrent[j] = random.next()
    }
    const known = kind === 'refreshes'
    const peer = known ? p | 0x40000000 : sequence | 0x80000000
    const port = known ? 7000 : 1024 + random.below(60_000)
    writeAnnounce(socket, i, sources, p, sequence, torrent, at, peer, port, known ? 0 : STARTED_EVENT_WORD)
  }

  close(): void {
    this.socket.close()
  }
}
