// One run of a scene: a new torrent, the hosts and clients that share it, and their cleanup.

import { linkSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Content, makeContent, sha256Of, writeTorrent } from '@skep/testing/harness/torrent.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { CLIENTS, type Client, type ClientName, type Status } from './clients.ts'
import type { Defer, HostOptions, Internet } from './internet.ts'

const POLL_MS = 100
const CHECK_TIMEOUT_MS = 60_000

export type TrialOptions = {
  readonly internet: Internet
  readonly folder: string
  readonly announceUrl: string
  /** The client that is measured. */
  readonly subject: 'skep' | 'libtorrent'
  /** True if the scene should use less data and fewer peers, because only its outcome matters. */
  readonly isQuick: boolean
  readonly timeLimitSeconds: number
}

let trialCount = 0

export class Trial {
  readonly options: TrialOptions
  private readonly number = ++trialCount
  private readonly releases: (() => unknown)[] = []
  private content!: Content

  constructor(options: TrialOptions) {
    this.options = options
  }

  readonly defer: Defer = (release) => void this.releases.push(release)

  private get contentPath(): string {
    return join(this.options.folder, `content-${this.number}`)
  }

  /** Creates the torrent, with pieces of 256 KiB. Returns its size in bytes. */
  async createTorrent(mebibytes: number): Promise<number> {
    this.content = await makeContent(this.contentPath, 'content', mebibytes << 20, this.number)
    this.defer(() => rmSync(this.contentPath))
    writeTorrent(`${this.contentPath}.torrent`, this.content, [this.options.announceUrl])
    return this.content.bytes
  }

  /** Starts a client on a new host. It uses port mapping if its router offers that. */
  async start(name: ClientName, options: HostOptions): Promise<Client> {
    const host = await this.options.internet.addHost(options, this.defer)
    this.defer(() => rmSync(join(host.folder, 'files'), { recursive: true, maxRetries: 3 }))
    return CLIENTS[name](host, this.defer, options.router !== undefined && options.router !== 'closed')
  }

  /** Gives the client the content and the torrent, and waits until it has checked the content. */
  async seed(client: Client): Promise<void> {
    linkSync(this.contentPath, join(client.host.folder, 'files', this.content.name))
    await this.leech(client)
    await until(
      'the seeder checks its data',
      CHECK_TIMEOUT_MS,
      async () => (await client.status()).isComplete,
    )
  }

  leech(client: Client): Promise<unknown> {
    return client.add(`${this.contentPath}.torrent`)
  }

  /**
   * Returns the seconds from `startMs` until the client has received a byte, or Infinity after the time
   * limit.
   */
  secondsToFirstByte(client: Client, startMs: number): Promise<number> {
    return this.secondsUntil(client, startMs, ({ downloadedBytes }) => downloadedBytes > 0)
  }

  /**
   * Returns the seconds from `startMs` until the client is complete, or Infinity after the time limit. Throws
   * if its file differs from the source.
   */
  async secondsToComplete(client: Client, startMs: number): Promise<number> {
    const seconds = await this.secondsUntil(client, startMs, ({ isComplete }) => isComplete)
    const path = join(client.host.folder, 'files', this.content.name)
    // A client may report completion before its last write has reached the file.
    if (Number.isFinite(seconds))
      await until(
        `${path} equals the source`,
        CHECK_TIMEOUT_MS,
        async () => (await sha256Of(path)) === this.content.sha256,
      )
    return seconds
  }

  private async secondsUntil(
    client: Client,
    startMs: number,
    isDone: (status: Status) => boolean,
  ): Promise<number> {
    for (; performance.now() - startMs < this.options.timeLimitSeconds * 1000; await sleep(POLL_MS))
      if (isDone(await client.status())) return (performance.now() - startMs) / 1000
    return Number.POSITIVE_INFINITY
  }

  /** Stops the clients and removes the hosts. Logs are kept. */
  async close(): Promise<void> {
    for (const release of this.releases.splice(0).reverse()) await release()
  }
}
