// Everything between this agent and its peers: one listener, the limits of connections and of rate, and a
// clock for all torrents. Refuses: to find peers; they are handed in.

import { randomBytes } from 'node:crypto'
import { peerIdPrefix } from '@skep/wire/peer-id.ts'
import type { Disk } from './disk/disk.ts'
import { type MagnetOptions, MagnetRun } from './magnet.ts'
import { Bucket } from './net/rate.ts'
import { type Encryption, Switchboard, type SwitchboardLimits } from './net/switchboard.ts'
import { Turns } from './net/turns.ts'
import { openRun, type RateLimits, type RunOptions, type TorrentRun } from './run.ts'
import type { Common, DhtNode, TorrentLimits } from './swarm.ts'

export type PeersOptions = {
  readonly disk: Disk
  /** `::` for both families. */
  readonly listenHost?: string
  /** 0: any that is free. */
  readonly listenPort: number
  readonly limits?: Partial<SwitchboardLimits>
  readonly torrentLimits?: TorrentLimits
  readonly encryption?: Encryption
  /** Of the program, as peers are told. */
  readonly version?: string
  /** What the user calls this agent: peers that are ours show it. */
  readonly name?: string
}

/** Bytes of blocks, and what was wrong with them. */
export type Totals = {
  down: number
  up: number
  /** Came, and were worth nothing. */
  wasted: number
  wrongPieces: number
  bannedPeers: number
}

const NOTHING = (): Totals => ({ down: 0, up: 0, wasted: 0, wrongPieces: 0, bannedPeers: 0 })

function count(totals: Totals, { torrent }: TorrentRun): void {
  totals.down += torrent.downBytes
  totals.up += torrent.upBytes
  totals.wasted += torrent.wastedBytes
  totals.wrongPieces += torrent.counts.wrongPieces
  totals.bannedPeers += torrent.counts.banned
}

export class Peers {
  readonly switchboard: Switchboard
  private readonly common: Common
  private readonly runs = new Set<TorrentRun>()
  private readonly ended = NOTHING()
  private readonly magnets = new Set<MagnetRun>()
  private readonly seconds: NodeJS.Timeout

  constructor(options: PeersOptions) {
    this.switchboard = new Switchboard(options.limits, options.encryption)
    const { name = '', version = '' } = options
    this.common = {
      disk: options.disk,
      switchboard: this.switchboard,
      turns: new Turns(),
      down: new Bucket(),
      up: new Bucket(),
      self: {
        peerId: Buffer.concat([Buffer.from(peerIdPrefix(version), 'latin1'), randomBytes(12)]),
        ...{ client: `Skep ${version}`.trim(), name, port: 0 },
      },
      limits: options.torrentLimits ?? {},
      dht: null,
    }
    options.disk.onRoom = () => {
      for (const run of this.runs) run.room()
    }
    this.seconds = setInterval(() => {
      for (const run of this.runs) run.tick()
      for (const magnet of this.magnets) magnet.tick()
    }, 1000)
  }

  get peerId(): Uint8Array {
    return this.common.self.peerId
  }

  /** Where they reach us; 0: not yet. */
  get port(): number {
    return this.common.self.port
  }

  async listen(host: string, port: number): Promise<void> {
    this.common.self.port = await this.switchboard.listen(host, port)
  }

  /** For a torrent of which only the hash is known; what it holds comes by `options.on`. */
  openMagnet(options: MagnetOptions): MagnetRun {
    const magnet = new MagnetRun(options, this.common)
    this.magnets.add(magnet)
    return magnet
  }

  /** Also once its peers have gone over to the torrent. */
  closeMagnet(magnet: MagnetRun): void {
    this.magnets.delete(magnet)
    magnet.stop()
  }

  get disk(): Disk {
    return this.common.disk
  }

  async open(options: RunOptions): Promise<TorrentRun> {
    const run = await openRun(options, this.common)
    this.runs.add(run)
    return run
  }

  async close(run: TorrentRun): Promise<void> {
    if (this.runs.delete(run)) count(this.ended, run)
    await run.stop()
  }

  /** Of all torrents since the process began: it never shrinks. */
  totals(): Totals {
    const totals = { ...this.ended }
    for (const run of this.runs) count(totals, run)
    return totals
  }

  /** Peers of torrents opened from now on are told of this node, and theirs are told to it. */
  useDht(node: DhtNode): void {
    this.common.dht = node
  }

  limit({ down, up }: RateLimits): void {
    this.common.down.limit(down, performance.now())
    this.common.up.limit(up, performance.now())
  }

  async stop(): Promise<void> {
    clearInterval(this.seconds)
    for (const magnet of this.magnets) this.closeMagnet(magnet)
    this.switchboard.stop()
    await Promise.all([...this.runs].map((run) => this.close(run)))
  }
}

/** Rejects where the port is taken. */
export async function openPeers(options: PeersOptions): Promise<Peers> {
  const peers = new Peers(options)
  try {
    await peers.listen(options.listenHost ?? '::', options.listenPort)
  } catch (error) {
    await peers.stop()
    throw error
  }
  return peers
}
