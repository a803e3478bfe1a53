// The web seeds of a torrent: each is connected while something is missing, and one that fails is left alone
// for longer each time. Refuses: a clock of its own, and more of them than help.

import { hash } from 'node:crypto'
import { Agent as HttpAgent } from 'node:http'
import { Agent as HttpsAgent } from 'node:https'
import type { Contents } from '@skep/wire/contents.ts'
import type { WebSeedRow } from '@skep/wire/control.ts'
import type { Handshake } from '@skep/wire/peer-wire.ts'
import type { Reach } from '../finding/reach.ts'
import type { Messenger } from '../net/messenger.ts'
import { WebSeed } from './web-seed.ts'

/** Of those that a torrent names. */
const SEEDS_MOST = 16
/** After a first failure, and at most; each further one doubles it. */
const WAIT_LEAST_MS = 10_000
const WAIT_MOST_MS = 3_600_000

/** The torrent that they are for. */
export type Wanting = {
  /** Something is missing, and may be asked for now. */
  readonly wants: boolean
  admits(address: string): boolean
  met(messenger: Messenger, said: Handshake): void
}

type Seat = {
  readonly url: string
  readonly peerId: Uint8Array
  seed: WebSeed | null
  failures: number
  /** Not before. */
  nextMs: number
  /** Why it failed last; null: it did not. */
  problem: string | null
}

export type WebSeedsOptions = {
  readonly urls: readonly string[]
  readonly contents: Contents
  readonly infoHash: Uint8Array
  readonly reach: Reach
  readonly userAgent: string
}

export class WebSeeds {
  private readonly o: WebSeedsOptions
  private readonly to: Wanting
  private readonly seats: Seat[] = []
  /** Connection pools by protocol, created on first use. */
  private agents: Readonly<Record<string, HttpAgent>> | null = null

  constructor(options: WebSeedsOptions, to: Wanting) {
    this.o = options
    this.to = to
    this.add(options.urls)
  }

  /** Ignores URLs that are known or are not HTTP. */
  add(urls: readonly string[]): void {
    const added = [...new Set(urls)]
      .filter((url) => !this.seats.some((seat) => seat.url === url))
      .filter((url) => /^https?:$/.test(URL.parse(url)?.protocol ?? ''))
      .slice(0, SEEDS_MOST - this.seats.length)
      .map((url) => ({
        url,
        // As a peer would call itself, and the same each time.
        peerId: Buffer.concat([Buffer.from('-WS0000-'), hash('sha1', url, 'buffer').subarray(0, 12)]),
        ...{ seed: null, failures: 0, nextMs: 0, problem: null },
      }))
    this.seats.push(...added)
  }

  /** Once a second. `nowMs`: a clock that never goes back. */
  tick(nowMs: number): void {
    if (!this.to.wants) return
    for (const seat of this.seats) if (seat.seed === null && nowMs >= seat.nextMs) this.connect(seat)
  }

  get view(): readonly WebSeedRow[] {
    return this.seats.map(({ url, problem }) => ({ url, problem, failedFilesCount: 0, failedFiles: [] }))
  }

  private connect(seat: Seat): void {
    const { contents, infoHash, reach } = this.o
    this.agents ??= {
      'http:': new HttpAgent({ keepAlive: true }),
      'https:': new HttpsAgent({ keepAlive: true }),
    }
    const seed = new WebSeed({ url: seat.url, contents, reach, agents: this.agents })
    if (!this.to.admits(seed.address)) return
    seat.seed = seed
    seed.ended = (): void => this.ended(seat, seed)
    this.to.met(seed, seed.handshake(infoHash, seat.peerId))
    seed.begin()
  }

  private ended(seat: Seat, { failure, receivedBytes }: WebSeed): void {
    seat.seed = null
    seat.problem = failure?.reason ?? null
    if (receivedBytes > 0) seat.failures = 0
    // Sent away by the torrent, it is not asked again at once, either.
    const wait = Math.min(WAIT_MOST_MS, WAIT_LEAST_MS * 2 ** seat.failures)
    if (failure !== null) seat.failures++
    seat.nextMs = performance.now() + Math.max(wait, 1000 * (failure?.retryAfterSeconds ?? 0))
  }

  /** Its connections are closed by the torrent. */
  stop(): void {
    for (const agent of Object.values(this.agents ?? {})) agent.destroy()
  }
}
