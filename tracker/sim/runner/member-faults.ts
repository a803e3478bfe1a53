// Partial faults of one member, for the scenarios in liveness.ts and sequences.ts. Each can start and end
// repeatedly.

import type { Random } from '@skep/testing/sim/random.ts'
import { CHANNEL_NAMES, CHANNELS, type Channel } from '../../consensus/transport/frames/types.ts'
import { type Cluster, MAX_AWAITED_SYNC_MS } from '../cluster.ts'
import type { LinkFault } from '../connections.ts'

export type MemberFault = {
  readonly description: string
  /** Starts the fault, and returns the function that ends it. */
  start(): () => void
}

type Direction = 'to' | 'from' | 'to and from'

const HUNG_SYNC_MS = 1e9
/** Packets above these sizes are lost on paths that are too narrow for Ethernet's and for jumbo frames. */
const PATH_MTUS = [1400, 1400, 8500]
/** TCP's first retransmission timeout on Linux, and the delay after which a new connection has taken over. */
const [RETRANSMISSION_TIMEOUT_MS, MAX_RETRANSMISSION_DELAY_MS] = [200, 6000]

/** Returns a sync time between 50 ms and 15 s, evenly distributed on a logarithmic scale. */
export function randomSyncMs(random: Random): number {
  return Math.round(50 * 300 ** random.nextFraction())
}

export class MemberFaults {
  private readonly cluster: Cluster
  private readonly random: Random
  readonly node: number

  constructor(cluster: Cluster, random: Random, node: number) {
    this.cluster = cluster
    this.random = random
    this.node = node
  }

  /** Returns a fault of any kind. With `maySpareLinks`, a fault of the network may affect only some links. */
  any(maySpareLinks: boolean): MemberFault {
    const { random } = this
    switch (random.pick(['disk', 'disk', 'cpu', 'links', 'links', 'links', 'links', 'other'])) {
      case 'disk':
        return this.slowDisk(random.chance(0.15) ? HUNG_SYNC_MS : randomSyncMs(random))
      case 'cpu':
        return this.starvation(random.between(100, 2900), random.pick([0.1, 2, 50]))
      case 'links':
        return this.anyLinkFault(maySpareLinks)
      default:
        return random.chance(0.5) ? this.crash() : this.failingDisk()
    }
  }

  isolation(others?: readonly number[]): MemberFault {
    return this.onLinks('is cut off', { loses: () => true }, 'to and from', others)
  }

  /** Loses packets of TCP connections, so that frames are late instead of lost. */
  packetLoss(loss: number): MemberFault {
    const delayMs = (): number => {
      let ms = 0
      while (ms < MAX_RETRANSMISSION_DELAY_MS && this.random.chance(loss))
        ms = 2 * ms + RETRANSMISSION_TIMEOUT_MS
      return ms
    }
    return this.onLinks(`loses ${100 * loss} % of its packets`, { delayMs })
  }

  delay(ms: number, direction?: Direction, others?: readonly number[]): MemberFault {
    return this.onLinks(`has a delay of ${ms} ms`, { delayMs: () => ms }, direction, others)
  }

  largePacketLoss(mtu: number, direction?: Direction, others?: readonly number[]): MemberFault {
    const blocks = ({ sizeBytes = 0 }) => sizeBytes > mtu
    return this.onLinks(`loses packets above ${mtu} bytes`, { blocks }, direction, others)
  }

  /** Each new connection of the channel gets stuck too, for as long as the fault lasts. */
  stuckConnection(channel: Channel, direction: Direction, others?: readonly number[]): MemberFault {
    const fault: LinkFault = { blocks: ({ tcpChannel }) => tcpChannel === channel }
    return this.onLinks(`has a stuck ${CHANNEL_NAMES[channel]} connection`, fault, direction, others)
  }

  slowDisk(syncMs: number): MemberFault {
    const { cluster, node } = this
    const start = () => {
      cluster.setDiskSyncTime(node, syncMs)
      return () => {
        // A sync that has begun keeps its duration, so only a reboot ends a long one.
        if (syncMs > MAX_AWAITED_SYNC_MS) cluster.crashNode(node, 'power')
        cluster.setDiskSlowdown(node, 1)
        cluster.startNode(node)
      }
    }
    return { description: `syncs in ${syncMs} ms`, start }
  }

  failingDisk(): MemberFault {
    const start = () => {
      this.cluster.setDiskFault(this.node, 'fails')
      return () => this.cluster.setDiskFault(this.node, 'none')
    }
    return { description: 'cannot write', start }
  }

  crash(): MemberFault {
    const start = () => {
      this.cluster.crashNode(this.node, 'power')
      return () => this.cluster.startNode(this.node)
    }
    return { description: 'is down', start }
  }

  starvation(pauseMs: number, runMs: number): MemberFault {
    const { cluster, node } = this
    const pause = () => {
      cluster.pauseNode(node)
      return () => cluster.resumeNode(node)
    }
    return {
      description: `runs briefly every ${pauseMs} ms`,
      start: () => repeat(cluster, pause, { onMs: pauseMs, offMs: runMs }),
    }
  }

  private get otherNodes(): number[] {
    return this.cluster.survivingOriginalNodeNumbers().filter((n) => n !== this.node)
  }

  private anyLinkFault(maySpareLinks: boolean): MemberFault {
    const { random } = this
    const others = random.shuffle(this.otherNodes)
    if (maySpareLinks && random.chance(0.5)) others.length = random.between(1, others.length - 1)
    return this.faultOfLinksTo(others)
  }

  faultOfLinksTo(others: readonly number[]): MemberFault {
    const { random } = this
    const direction = random.pick<Direction>(['to', 'from', 'to and from'])
    const kind = random.pick(['slow', 'lossy', 'cut', 'large packets', 'stuck'])
    if (kind === 'slow') return this.delay(random.between(100, 3000), direction, others)
    if (kind === 'large packets') return this.largePacketLoss(random.pick(PATH_MTUS), direction, others)
    if (kind === 'stuck') return this.stuckConnection(random.pick(CHANNELS), direction, others)
    const loss = kind === 'cut' ? 1 : random.pick([0.3, 0.6, 0.8, 0.9])
    return this.onLinks(`loses ${100 * loss} %`, { loses: () => random.chance(loss) }, direction, others)
  }

  private onLinks(
    what: string,
    fault: LinkFault,
    direction: Direction = 'to and from',
    others: readonly number[] = this.otherNodes,
  ) {
    const { cluster, node } = this
    const links = [
      ...(direction === 'from' ? [] : others.map((other) => [node, other] as const)),
      ...(direction === 'to' ? [] : others.map((other) => [other, node] as const)),
    ]
    return {
      description: `${what} ${direction} ${others.map((n) => `m${n}`).join(' ')}`,
      start: () => cluster.connections.addLinkFault(links, fault),
    }
  }
}

export type Rhythm = { readonly onMs: number; readonly offMs: number; readonly delayMs?: number }

/** Starts and ends a fault again and again. Returns the function that ends it for good. */
export function repeat({ clock }: Cluster, start: MemberFault['start'], rhythm: Rhythm): () => void {
  let end: (() => void) | null = null
  const toggle = (): void => {
    end?.()
    end = end === null ? start() : null
    timer = clock.after(end === null ? rhythm.offMs : rhythm.onMs, toggle)
  }
  let timer = clock.after(rhythm.delayMs ?? 0, toggle)
  return () => {
    clock.cancel(timer)
    end?.()
  }
}
