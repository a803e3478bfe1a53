// The flood generator. 1,000 addresses repeat one kind of request and ignore the responses. Each kind is the
// simplest request that costs a tracker a particular resource.

import { spawn } from 'node:child_process'
import { performance } from 'node:perf_hooks'
import { fileURLToPath } from 'node:url'
import type { Model } from '../../generator/model.ts'
import { type Random, seeded } from '../../generator/random.ts'
import { BATCH, MultiSourceSocket } from './multi-source-socket.ts'
import { hashWords, SourceAddresses, STARTED, writeAnnounce, writeConnect, writeScrape } from './requests.ts'

export const KINDS = {
  connects: 'connects',
  swarm: 'joins of new peers in one torrent',
  torrents: 'joins of new peers over all torrents',
  new: 'joins that create new torrents',
  network: 'joins of new peers from one /24',
  refreshes: 'announces of the same peers',
  scrapes: 'scrapes of 20 torrents',
  http: 'scrapes of 60 torrents over HTTP',
} as const
export type Kind = keyof typeof KINDS

const ADDRESSES = 1000
/** Number of hosts in a /24. */
const HOSTS = 254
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
  private readonly crowd: MultiSourceSocket
  private readonly random: Random
  private readonly hashes: Int32Array
  private readonly fresh = new Int32Array(5)
  /** Addresses from 127.200.0.0 upward, two or three per /24. */
  private readonly spread = new SourceAddresses(ADDRESSES, (n) => 200 * 65536 + n * 97 + 1)
  private readonly oneNetwork = new SourceAddresses(HOSTS, (n) => 220 * 65536 + n + 1)
  private next = 0

  constructor(port: number, model: Model, seed: number) {
    this.crowd = new MultiSourceSocket(port, UNREAD_BYTES)
    this.random = seeded(seed)
    this.hashes = hashWords(model)
  }

  /** Obtains a connection ID for every address. Returns the number of addresses that got none. */
  connect(milliseconds: number): number {
    const { crowd } = this
    const until = performance.now() + milliseconds
    while (crowd.receive() > 0);
    let missing = 0
    for (const sources of [this.spread, this.oneNetwork]) {
      sources.known.fill(0)
      let left = sources.count
      while (left > 0 && performance.now() < until)
        for (let p = 0; p < sources.count; ) {
          let n = 0
          for (; p < sources.count && n < 16; p++)
            if (sources.known[p] === 0) writeConnect(crowd, n++, sources.place(p), p)
          crowd.send(n)
          const deadline = performance.now() + 20
          while (n > 0 && performance.now() < deadline) {
            const got = Math.max(0, crowd.receive())
            for (let i = 0; i < got; i++) if (this.storeConnectionId(sources, i * crowd.inWords)) left--
            n -= got
          }
        }
      missing += left
    }
    return missing
  }

  private storeConnectionId(sources: SourceAddresses, w: number): boolean {
    const words = this.crowd.in
    const p = words[w + 1]!
    if (words[w] !== 0 || sources.known[p] !== 0) return false // also rejects an unknown index
    sources.low[p] = words[w + 2]!
    sources.high[p] = words[w + 3]!
    sources.known[p] = 1
    return true
  }

  /** Sends `count` requests of one kind, rotating through the addresses. */
  request(kind: Kind, count: number): void {
    for (let left = count; left > 0; left -= BATCH) {
      const n = Math.min(left, BATCH)
      for (let i = 0; i < n; i++) this.write(kind, i)
      this.crowd.send(n)
    }
  }

  private write(kind: Kind, i: number): void {
    const { crowd, hashes, random } = this
    const sources = kind === 'network' ? this.oneNetwork : this.spread
    const sequence = this.next++
    const p = sequence % sources.count
    if (kind === 'connects') writeConnect(crowd, i, sources.place(p), sequence)
    else if (kind === 'scrapes') writeScrape(crowd, i, sources, p, hashes, random.below(hashes.length / 5))
    else this.announce(kind, i, sources, p, sequence)
  }

  private announce(kind: Kind, i: number, sources: SourceAddresses, p: number, sequence: number): void {
    const { crowd, hashes, random } = this
    let [torrent, at] = [hashes, 0]
    if (kind === 'torrents' || kind === 'network') at = random.below(hashes.length / 5) * 5
    if (kind === 'new') {
      torrent = this.fresh
      for (let j = 0; j < 5; j++) torrent[j] = random.next()
    }
    const known = kind === 'refreshes'
    const peer = known ? p | 0x40000000 : sequence | 0x80000000
    const port = known ? 7000 : 1024 + random.below(60_000)
    writeAnnounce(crowd, i, sources, p, sequence, torrent, at, peer, port, known ? 0 : STARTED)
  }

  close(): void {
    this.crowd.close()
  }
}
