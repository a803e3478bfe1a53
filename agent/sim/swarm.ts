// A seeded swarm scenario. The only seeder leaves after uploading slightly more than one copy. Agents join
// over time, crash and return, and may leave once complete. Only the overall outcome is checked.

import { Random } from '@skep/testing/sim/random.ts'
import { bitfieldByteLength, hasBit, setBit } from '../torrent/state/bitfield.ts'
import { injectRandomFault } from './faults.ts'
import type { SimulatedAgent, SimulatedAgentOptions } from './member.ts'
import { SimulatedPeerNetwork } from './world.ts'

export type SwarmOptions = {
  readonly randomSeed: number
  readonly agentCount: number
  readonly pieceCount: number
  readonly pieceLengthBytes: number
  /** Number of agents that send corrupt blocks. */
  readonly corruptingAgentCount: number
  /**
   * True if all agents download in piece order. The run should then fail, which tests its checks.
   */
  readonly downloadsSequentially: boolean
  /** True if the seeder never leaves. */
  readonly seederNeverLeaves: boolean
}

export const DEFAULT_SWARM_OPTIONS: Omit<SwarmOptions, 'randomSeed'> = {
  agentCount: 200,
  pieceCount: 512,
  pieceLengthBytes: 64 * 1024,
  corruptingAgentCount: 0,
  downloadsSequentially: false,
  seederNeverLeaves: false,
}

export type SwarmOutcome = {
  /** Descriptions of the failed checks. Empty on success. */
  readonly failedChecks: readonly string[]
  /** Simulated seconds until all agents were complete, or null if they never were. */
  readonly secondsUntilAllComplete: number | null
  /** Copies of the rarest piece when the seeder left, or null if it stayed. */
  readonly rarestCopiesWhenSeederLeft: number | null
  /** Fraction of the downloaded bytes that were wasted, except for those in transit at an injected stop. */
  readonly wastedByteFraction: number
  /** Median and maximum upload per agent, in multiples of the torrent size. */
  readonly medianCopiesUploaded: number
  readonly maxCopiesUploaded: number
  readonly crashCount: number
}

/**
 * Full copies of the torrent that the seeder uploads before it leaves. With corrupting peers it uploads one
 * more.
 */
const COPIES_BEFORE_SEEDER_LEAVES = 1.2
/** Required number of copies of every piece when the seeder leaves. */
const MIN_COPIES_PER_PIECE = 2
/** Upload rate of the initial seeder. */
const SEEDER_UP_BYTES_PER_SECOND = 1e6
/** Fraction of agents that join early, while only the seeder has most pieces. */
const EARLY_JOINER_FRACTION = 0.8
/** Interval of the simulated tracker announces. */
const ANNOUNCE_INTERVAL_MS = 60_000
const NUMWANT = 50
/** Connection limit per agent. */
const MAX_CONNECTIONS_PER_AGENT = 40
/** Fraction of agents that get an injected fault. */
const FAULTY_AGENT_FRACTION = 0.3
/** Fraction of agents that crash once and return. */
const CRASHING_AGENT_FRACTION = 0.15
/** Faults and crashes are scheduled within this time after joining. */
const MAX_FAULT_DELAY_AFTER_JOIN_MS = 30_000
const RESTART_DELAY_MS = 20_000
/** Fraction of complete agents that leave after a while. */
const LEAVING_AGENT_FRACTION = 0.5
const MEAN_SEEDING_TIME_MS = 30_000
/** The run fails if not all agents are complete after this many simulated seconds. */
const TIME_LIMIT_SECONDS = 1800
const MAX_WASTED_FRACTION = 0.02
/** The run fails as unfair if any agent uploads more than this many times the torrent's size. */
const MAX_COPIES_UPLOADED_PER_AGENT = 8
const MIN_MEDIAN_COPIES_UPLOADED = 0.3

export class SwarmSimulation {
  readonly world: SimulatedPeerNetwork
  private readonly options: SwarmOptions
  private readonly random: Random
  private readonly seeder: SimulatedAgent
  /** All honest agents, including those that have left, but not the seeder. */
  private readonly agents: SimulatedAgent[] = []
  private readonly honestAgentCount: number
  private rarestCopiesWhenSeederLeft: number | null = null
  private crashCount = 0

  constructor(options: SwarmOptions) {
    this.options = options
    this.random = new Random(options.randomSeed)
    this.world = new SimulatedPeerNetwork(this.random.fork(), options.pieceCount, options.pieceLengthBytes)
    this.honestAgentCount = options.agentCount - options.corruptingAgentCount
    const all = new Uint8Array(bitfieldByteLength(options.pieceCount))
    for (let piece = 0; piece < options.pieceCount; piece++) setBit(all, piece)
    this.seeder = this.addAgentAndAnnounce({
      ...this.newMemberOptions('seeder', 1),
      upBytesPerSecond: SEEDER_UP_BYTES_PER_SECOND,
      initialBitfield: all,
    })
    const copyMs = (this.world.contents.lengthBytes * 1000) / SEEDER_UP_BYTES_PER_SECOND
    for (let i = 0; i < options.agentCount; i++) {
      const maxDelayMs = this.random.chance(EARLY_JOINER_FRACTION) ? copyMs / 3 : 3 * copyMs
      this.world.clock.after(this.random.below(maxDelayMs), () => this.addArrivingAgent(i))
    }
  }

  private newMemberOptions(name: string, number: number): SimulatedAgentOptions {
    const { random } = this
    return {
      name,
      address: `10.0.${number >> 8}.${number & 255}`,
      upBytesPerSecond: random.pick([0.5e6, 1e6, 2e6]),
      downBytesPerSecond: 8e6,
      latencyMs: random.between(5, 60),
      maxPieceBuffers: 256,
      initialBitfield: null,
      torrentSettings: { maxConnections: MAX_CONNECTIONS_PER_AGENT },
    }
  }

  private addArrivingAgent(i: number): void {
    const options = this.newMemberOptions(`agent ${i}`, i + 2)
    const { random, world } = this
    if (i < this.options.corruptingAgentCount) {
      this.addAgentAndAnnounce({ ...options, shouldCorruptBlock: () => random.chance(0.5) })
      return
    }
    const member = this.addAgentAndAnnounce(options)
    this.agents.push(member)
    if (random.chance(FAULTY_AGENT_FRACTION))
      world.clock.after(random.below(MAX_FAULT_DELAY_AFTER_JOIN_MS), () =>
        this.deferUntilSeederLeft(() => injectRandomFault(member, world, random)),
      )
    if (random.chance(CRASHING_AGENT_FRACTION))
      world.clock.after(random.below(MAX_FAULT_DELAY_AFTER_JOIN_MS), () =>
        this.deferUntilSeederLeft(() => this.crashAndRestartLater(member, options)),
      )
  }

  /**
   * Defers `run` until the seeder has left, unless it never leaves. An earlier crash or fault could lower
   * the piece copy count that is checked at that moment.
   */
  private deferUntilSeederLeft(run: () => void): void {
    if (this.options.seederNeverLeaves || this.seeder.hasLeft) run()
    else this.world.clock.after(1000, () => this.deferUntilSeederLeft(run))
  }

  private addAgentAndAnnounce(options: SimulatedAgentOptions): SimulatedAgent {
    const member = this.world.addAgent(options)
    if (this.options.downloadsSequentially) member.handleEvent({ kind: 'sequential', enabled: true })
    this.announcePeriodically(member)
    return member
  }

  /** Simulates a tracker announce that returns random peers. */
  private announcePeriodically(member: SimulatedAgent): void {
    if (member.hasLeft) return
    const others = this.random.shuffle(
      [...this.world.onlineAgentsByAddress.values()].filter((other) => other !== member),
    )
    const peers = others.slice(0, NUMWANT).map(({ address }) => ({ address, port: 6881 }))
    member.handleEvent({ kind: 'found', source: 'tracker', peers })
    this.world.clock.after(ANNOUNCE_INTERVAL_MS, () => this.announcePeriodically(member))
  }

  /** Crashes an agent and restarts it later with its verified pieces. */
  private crashAndRestartLater(member: SimulatedAgent, options: SimulatedAgentOptions): void {
    if (member.hasLeft || member.torrent.hasAllWantedPieces) return
    this.crashCount++
    this.world.removeAgent(member)
    this.agents.splice(this.agents.indexOf(member), 1)
    this.world.clock.after(RESTART_DELAY_MS, () =>
      this.agents.push(this.addAgentAndAnnounce({ ...options, initialBitfield: member.torrent.have })),
    )
  }

  /** Runs once per simulated second and lets the seeder and complete agents leave. */
  private letFinishedAgentsLeave(): void {
    const { seeder, world, random } = this
    const enough = COPIES_BEFORE_SEEDER_LEAVES + Number(this.options.corruptingAgentCount > 0)
    if (
      !this.options.seederNeverLeaves &&
      !seeder.hasLeft &&
      seeder.torrent.uploadedBytes >= enough * world.contents.lengthBytes
    ) {
      this.rarestCopiesWhenSeederLeft = this.copiesOfRarestPiece()
      world.removeAgent(seeder)
    }
    for (const member of this.agents) {
      if (member.completedAtMs === null || member.hasDecidedWhetherToLeave) continue
      member.hasDecidedWhetherToLeave = true
      if (random.chance(LEAVING_AGENT_FRACTION))
        world.clock.after(random.exponential(MEAN_SEEDING_TIME_MS), () => {
          // The last few complete agents stay to seed.
          if (this.agents.filter((agent) => !agent.hasLeft && agent.torrent.hasAllWantedPieces).length > 3)
            world.removeAgent(member)
        })
    }
  }

  private copiesOfRarestPiece(): number {
    const { pieceCount } = this.options
    let min = Number.POSITIVE_INFINITY
    for (let piece = 0; piece < pieceCount; piece++) {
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
      this.agents.every(({ completedAtMs }) => completedAtMs !== null)
    while (!done() && clock.now() < TIME_LIMIT_SECONDS * 1000) {
      clock.advance(1000)
      this.letFinishedAgentsLeave()
    }
    return this.computeAndCheckOutcome(done() ? clock.now() / 1000 : null)
  }

  private computeAndCheckOutcome(secondsUntilAllComplete: number | null): SwarmOutcome {
    const { agents, rarestCopiesWhenSeederLeft, crashCount, world } = this
    const sum = (measure: (member: SimulatedAgent) => number): number =>
      agents.reduce((total, member) => total + measure(member), 0)
    const wastedByteFraction =
      sum(({ torrent, inTransitAtStopBytes }) => torrent.wastedBytes - inTransitAtStopBytes) /
      sum(({ torrent }) => torrent.downloadedBytes)
    const sent = agents
      .map(({ torrent }) => torrent.uploadedBytes / world.contents.lengthBytes)
      .sort((a, b) => a - b)
    const [medianCopiesUploaded, maxCopiesUploaded] = [sent[sent.length >> 1]!, sent.at(-1)!]
    const failedChecks = [...world.invariantViolations]
    const unfinished = agents.filter(({ completedAtMs }) => completedAtMs === null).length
    if (secondsUntilAllComplete === null) failedChecks.push(`${unfinished} agents have not finished`)
    if (rarestCopiesWhenSeederLeft !== null && rarestCopiesWhenSeederLeft < MIN_COPIES_PER_PIECE)
      failedChecks.push(
        `a piece had ${rarestCopiesWhenSeederLeft} copies when the seeder left; expected at least ${MIN_COPIES_PER_PIECE}`,
      )
    if (wastedByteFraction > MAX_WASTED_FRACTION)
      failedChecks.push(`${(100 * wastedByteFraction).toFixed(1)} % of the downloaded bytes were wasted`)
    if (maxCopiesUploaded > MAX_COPIES_UPLOADED_PER_AGENT)
      failedChecks.push(`an agent sent ${maxCopiesUploaded.toFixed(1)} copies`)
    if (medianCopiesUploaded < MIN_MEDIAN_COPIES_UPLOADED)
      failedChecks.push(`the median agent uploaded ${medianCopiesUploaded.toFixed(2)} copies`)
    return {
      failedChecks,
      secondsUntilAllComplete,
      rarestCopiesWhenSeederLeft,
      wastedByteFraction,
      medianCopiesUploaded,
      maxCopiesUploaded,
      crashCount,
    }
  }
}
