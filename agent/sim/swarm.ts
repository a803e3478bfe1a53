// A seeded swarm scenario. The only seeder leaves after uploading slightly more than one copy. Agents join
// over time, crash and return, and may leave once complete. Only the overall outcome is checked.

import { Random } from '@skep/testing/sim/random.ts'
import { bytesOfBits, hasBit, setBit } from '../torrent/state/bitfield.ts'
import { injectRandomFault } from './faults.ts'
import type { Member, MemberOptions } from './member.ts'
import { World } from './world.ts'

export type SwarmOptions = {
  readonly seed: number
  readonly agents: number
  readonly pieces: number
  readonly pieceLengthBytes: number
  /** Number of agents that send corrupt blocks. */
  readonly corrupters: number
  /** All agents download sequentially. The swarm must then fail, which shows that the checks work. */
  readonly inOrder: boolean
  /** True if the seeder never leaves. */
  readonly seederStays: boolean
}

export const DEFAULT_SWARM_OPTIONS: Omit<SwarmOptions, 'seed'> = {
  agents: 200,
  pieces: 512,
  pieceLengthBytes: 64 * 1024,
  corrupters: 0,
  inOrder: false,
  seederStays: false,
}

export type SwarmOutcome = {
  /** Descriptions of the failed checks. Empty on success. */
  readonly failures: readonly string[]
  /** Simulated seconds until all agents were complete, or null if they never were. */
  readonly seconds: number | null
  /** Copies of the rarest piece when the seeder left, or null if it stayed. */
  readonly copies: number | null
  /** Fraction of the downloaded bytes that were wasted. */
  readonly wasted: number
  /** Median and maximum upload per agent, in multiples of the torrent size. */
  readonly sentMedian: number
  readonly sentMax: number
  readonly crashes: number
}

/**
 * Full copies of the torrent that the seeder uploads before it leaves. With corrupting peers it uploads one
 * more.
 */
const COPIES_BEFORE_SEEDER_LEAVES = 1.2
/** Required number of copies of every piece when the seeder leaves. */
const MIN_COPIES_PER_PIECE = 2
/** Upload rate of the initial seeder. */
const SEEDER_BYTES_PER_SECOND = 1e6
/** Fraction of agents that join early, while only the seeder has most pieces. */
const EARLY_JOINER_FRACTION = 0.8
/** Interval of the simulated tracker announces. */
const ANNOUNCE_INTERVAL_MS = 60_000
const NUMWANT = 50
/** Connection limit per agent. */
const MAX_CONNECTIONS = 40
/** Fraction of agents that get an injected fault. */
const FAULTY_AGENT_FRACTION = 0.3
/** Fraction of agents that crash once and return. */
const CRASHING_AGENT_FRACTION = 0.15
/** Faults and crashes are scheduled within this time after joining. */
const FAULT_WINDOW_MS = 30_000
const RESTART_DELAY_MS = 20_000
/** Fraction of complete agents that leave after a while. */
const LEAVING_AGENT_FRACTION = 0.5
const STAY_AFTER_COMPLETE_MS = 30_000
/** Time limit in simulated seconds. */
const TIME_LIMIT_SECONDS = 1800
const MAX_WASTED_FRACTION = 0.02
/** Fairness bounds, in copies: the maximum upload of any agent and the minimum median upload. */
const MAX_COPIES_SENT = 8
const MIN_MEDIAN_COPIES_SENT = 0.3

export class Swarm {
  readonly world: World
  private readonly options: SwarmOptions
  private readonly random: Random
  private readonly seeder: Member
  /** All honest agents, including those that have left, but not the seeder. */
  private readonly agents: Member[] = []
  private readonly honestAgentCount: number
  private copiesWhenSeederLeft: number | null = null
  private crashCount = 0

  constructor(options: SwarmOptions) {
    this.options = options
    this.random = new Random(options.seed)
    this.world = new World(this.random.fork(), options.pieces, options.pieceLengthBytes)
    this.honestAgentCount = options.agents - options.corrupters
    const all = new Uint8Array(bytesOfBits(options.pieces))
    for (let piece = 0; piece < options.pieces; piece++) setBit(all, piece)
    this.seeder = this.join({
      ...this.newMemberOptions('seeder', 1),
      upBytesPerSecond: SEEDER_BYTES_PER_SECOND,
      have: all,
    })
    const copyMs = (this.world.contents.lengthBytes * 1000) / SEEDER_BYTES_PER_SECOND
    for (let i = 0; i < options.agents; i++) {
      const maxDelayMs = this.random.chance(EARLY_JOINER_FRACTION) ? copyMs / 3 : 3 * copyMs
      this.world.clock.after(this.random.below(maxDelayMs), () => this.addArrivingAgent(i))
    }
  }

  private newMemberOptions(name: string, number: number): MemberOptions {
    const { random } = this
    return {
      name,
      address: `10.0.${number >> 8}.${number & 255}`,
      upBytesPerSecond: random.pick([0.5e6, 1e6, 2e6]),
      downBytesPerSecond: 8e6,
      latencyMs: random.between(5, 60),
      buffers: 256,
      have: null,
      settings: { maxConnections: MAX_CONNECTIONS },
    }
  }

  private addArrivingAgent(i: number): void {
    const options = this.newMemberOptions(`agent ${i}`, i + 2)
    const { random, world } = this
    if (i < this.options.corrupters) {
      this.join({ ...options, corruptsBlock: () => random.chance(0.5) })
      return
    }
    const member = this.join(options)
    this.agents.push(member)
    if (random.chance(FAULTY_AGENT_FRACTION))
      world.clock.after(random.below(FAULT_WINDOW_MS), () =>
        this.afterSeederLeft(() => injectRandomFault(member, world, random)),
      )
    if (random.chance(CRASHING_AGENT_FRACTION))
      world.clock.after(random.below(FAULT_WINDOW_MS), () =>
        this.afterSeederLeft(() => this.crash(member, options)),
      )
  }

  /**
   * Defers `run` until the seeder has left, unless it stays. A piece that disappears with a crashed agent is
   * not the piece picker's fault.
   */
  private afterSeederLeft(run: () => void): void {
    if (this.options.seederStays || this.seeder.hasLeft) run()
    else this.world.clock.after(1000, () => this.afterSeederLeft(run))
  }

  private join(options: MemberOptions): Member {
    const member = this.world.join(options)
    if (this.options.inOrder) member.handleEvent({ kind: 'sequential', enabled: true })
    this.announce(member)
    return member
  }

  /** Simulates a tracker announce that returns random peers. */
  private announce(member: Member): void {
    if (member.hasLeft) return
    const others = this.random.shuffle([...this.world.members.values()].filter((other) => other !== member))
    const peers = others.slice(0, NUMWANT).map(({ address }) => ({ address, port: 6881 }))
    member.handleEvent({ kind: 'found', source: 'tracker', peers })
    this.world.clock.after(ANNOUNCE_INTERVAL_MS, () => this.announce(member))
  }

  /** Crashes an agent and restarts it later with its verified pieces. */
  private crash(member: Member, options: MemberOptions): void {
    if (member.hasLeft || member.torrent.complete) return
    this.crashCount++
    this.world.leave(member)
    this.agents.splice(this.agents.indexOf(member), 1)
    this.world.clock.after(RESTART_DELAY_MS, () =>
      this.agents.push(this.join({ ...options, have: member.torrent.have })),
    )
  }

  /** Runs once per simulated second and lets the seeder and complete agents leave. */
  private tick(): void {
    const { seeder, world, random } = this
    const enough = COPIES_BEFORE_SEEDER_LEAVES + Number(this.options.corrupters > 0)
    if (
      !this.options.seederStays &&
      !seeder.hasLeft &&
      seeder.torrent.upBytes >= enough * world.contents.lengthBytes
    ) {
      this.copiesWhenSeederLeft = this.copiesOfRarestPiece()
      world.leave(seeder)
    }
    for (const member of this.agents) {
      if (member.finishedMs === null || member.leaving) continue
      member.leaving = true
      if (random.chance(LEAVING_AGENT_FRACTION))
        world.clock.after(random.exponential(STAY_AFTER_COMPLETE_MS), () => {
          // The last few complete agents stay to seed.
          if (this.agents.filter((agent) => !agent.hasLeft && agent.torrent.complete).length > 3)
            world.leave(member)
        })
    }
  }

  private copiesOfRarestPiece(): number {
    const { pieces } = this.options
    let min = Number.POSITIVE_INFINITY
    for (let piece = 0; piece < pieces; piece++) {
      let copies = 0
      for (const { torrent, hasLeft } of this.agents)
        copies += Number(!hasLeft && hasBit(torrent.have, piece))
      min = Math.min(min, copies)
    }
    return min
  }

  run(): SwarmOutcome {
    const { clock } = this.world
    const done = (): boolean =>
      this.agents.length === this.honestAgentCount &&
      this.agents.every(({ finishedMs }) => finishedMs !== null)
    while (!done() && clock.now() < TIME_LIMIT_SECONDS * 1000) {
      clock.advance(1000)
      this.tick()
    }
    return this.evaluate(done() ? clock.now() / 1000 : null)
  }

  private evaluate(seconds: number | null): SwarmOutcome {
    const { agents, copiesWhenSeederLeft, crashCount, world } = this
    const sum = (measure: (member: Member) => number): number =>
      agents.reduce((total, member) => total + measure(member), 0)
    const wasted = sum(({ torrent }) => torrent.wastedBytes) / sum(({ torrent }) => torrent.downBytes)
    const sent = agents
      .map(({ torrent }) => torrent.upBytes / world.contents.lengthBytes)
      .sort((a, b) => a - b)
    const [sentMedian, sentMax] = [sent[sent.length >> 1]!, sent.at(-1)!]
    const failures = [...world.failures]
    const unfinished = agents.filter(({ finishedMs }) => finishedMs === null).length
    if (seconds === null) failures.push(`${unfinished} agents have not finished`)
    if (copiesWhenSeederLeft !== null && copiesWhenSeederLeft < MIN_COPIES_PER_PIECE)
      failures.push(
        `a piece had ${copiesWhenSeederLeft} copies when the seeder left; expected at least ${MIN_COPIES_PER_PIECE}`,
      )
    if (wasted > MAX_WASTED_FRACTION)
      failures.push(`${(100 * wasted).toFixed(1)} % of the downloaded bytes were wasted`)
    if (sentMax > MAX_COPIES_SENT) failures.push(`an agent sent ${sentMax.toFixed(1)} copies`)
    if (sentMedian < MIN_MEDIAN_COPIES_SENT)
      failures.push(`the median agent uploaded ${sentMedian.toFixed(2)} copies`)
    return {
      failures,
      seconds,
      copies: copiesWhenSeederLeft,
      wasted,
      sentMedian,
      sentMax,
      crashes: crashCount,
    }
  }
}
