// Runs the agent's whole DHT (bootstrap, schedule and saved state) on every host of a simulated network, and
// puts one agent through an outage. Each run checks three invariants:
// - No host exceeds a packet rate, and the network becomes quiet.
// - A saved node that is still running stays saved.
// - All torrents are announced soon after the outage.

import assert from 'node:assert/strict'
import crypto from 'node:crypto'
import { syncBuiltinESMExports } from 'node:module'
import { setImmediate } from 'node:timers/promises'
import type { Timer } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { decodeDht, type Endpoint } from '@skep/wire/bittorrent/dht.ts'
import type { Network } from '../../network/network.ts'
import type { UdpPort } from '../../network/udp-port.ts'
import { Dht } from './dht.ts'
import { MINUTE_MS, SimulatedNetwork } from './network.case.ts'
import { isLocalAddress } from './node-id.ts'
import { decodeSavedState } from './persistence.ts'
import { endpointKey } from './table.ts'

const SAVE_INTERVAL_MS = 30 * MINUTE_MS
const ANNOUNCE_INTERVAL_MS = 15 * MINUTE_MS
const RECOVERY_MS = 3 * MINUTE_MS
const MAX_QUERIES_PER_MINUTE = 600
/** The average over `QUIET_MINUTES`, once the network has recovered. */
const MAX_QUIET_QUERIES_PER_MINUTE = 40
const QUIET_MINUTES = 10

export type Scenario = {
  readonly seed: number
  /** The number of public nodes besides the agent. The first is the bootstrap node. */
  readonly nodeCount: number
  /** `one subnet` puts all public hosts in a /24. With `two addresses`, the agent's NAT uses a pool. */
  readonly topology: 'internet' | 'one subnet' | 'two addresses'
  /** Loss hides some faults, because it ends an endless exchange of packets. */
  readonly packetLossRate: number
  /** The number of nodes in the agent's LAN. */
  readonly lanNodeCount: number
  /** DNS fails in each kind. `uplink` spares the LAN, and the agent notices only `interface`. */
  readonly outage: 'dns' | 'packets' | 'uplink' | 'interface'
  /** How long the agent runs before the outage. With 0, it has no saved nodes. */
  readonly uptimeMs: number
  readonly outageMs: number
  /** When the agent restarts, as a fraction of the outage, or null if it keeps running. */
  readonly restartAt: number | null
  /** The public nodes that leave when the outage begins. New nodes replace `all`. */
  readonly leaving: 'none' | 'bootstrap' | 'all'
}

export function randomScenario(seed: number): Scenario {
  const random = new Random(seed)
  const durationMs = (maxSeconds: number) => Math.round(maxSeconds ** random.nextFraction()) * 1000
  const topology = random.pick(['internet', 'internet', 'one subnet', 'two addresses'] as const)
  const nodeCount = random.pick([1, 2, 5, 12, 30])
  const outage = random.pick(['dns', 'packets', 'uplink', 'interface'] as const)
  const uptimeMs = random.chance(0.2) ? 0 : MINUTE_MS + durationMs(1800)
  const knowsOthers = uptimeMs > 0 && nodeCount > 2 && topology !== 'one subnet'
  const lanNodeCount = random.pick([0, 2, 10])
  return {
    seed,
    nodeCount,
    topology,
    lanNodeCount,
    outage,
    uptimeMs,
    outageMs: durationMs(random.pick([100, 7200])) + random.pick([0, 0, 20 * MINUTE_MS]),
    restartAt: random.pick([null, 0, random.nextFraction()]),
    leaving: random.pick(['none', knowsOthers ? 'bootstrap' : 'none', lanNodeCount > 0 ? 'none' : 'all']),
    packetLossRate: random.pick([0, 0.05]),
  }
}

/** Runs a scenario. A failure prints it, and the same scenario repeats the run. */
export async function assertSurvivesOutage(scenario: Scenario): Promise<void> {
  const world = new SimulatedNetwork(scenario.seed)
  world.packetLossRate = scenario.packetLossRate
  using _ = replaceTimeAndRandomness(world)
  await new OutageRun(world, scenario).run()
}

/** Returns how often a seed is announced in 12 minutes in which the scenario's outage repeats. */
export async function countAnnouncesWhileFlapping(scenario: Scenario): Promise<number> {
  const world = new SimulatedNetwork(scenario.seed)
  using _ = replaceTimeAndRandomness(world)
  return await new OutageRun(world, scenario).flap(12 * MINUTE_MS)
}

class OutageRun {
  private readonly world: SimulatedNetwork
  private readonly scenario: Scenario
  private readonly agentAt: Endpoint
  private readonly secondAgentAt: Endpoint
  private agent: Dht | null = null
  private savedState: Uint8Array | null = null
  private publicNodes: { at: Endpoint; dht: Dht }[] = []
  private bootstrapAddress = ''
  private readonly lanEndpoints: Endpoint[] = []
  private isInOutage = false
  private onNetworkChange = (): void => {}
  /** When the agent last sent each torrent's announce to a running node that others can find. */
  private readonly announcedAtMs = new Map<string, number>()
  private readonly queryTimesByHost = new Map<string, number[]>()

  constructor(world: SimulatedNetwork, scenario: Scenario) {
    this.world = world
    this.scenario = scenario
    this.agentAt = world.randomEndpoint()
    this.secondAgentAt = scenario.topology === 'two addresses' ? world.randomEndpoint() : this.agentAt
  }

  async run(): Promise<void> {
    const { uptimeMs, outageMs, restartAt, leaving, lanNodeCount, outage } = this.scenario
    const { clock } = this.world
    this.startPublicNodes()
    for (let i = 1; i <= lanNodeCount; i++) {
      this.lanEndpoints.push({ address: `192.168.0.${i}`, port: 6881 })
      this.startDht(this.lanEndpoints.at(-1)!)
    }
    await this.advance(MINUTE_MS)
    this.addTorrent()
    if (uptimeMs > 0) this.restartAgent()
    clock.every(SAVE_INTERVAL_MS, () => this.save())
    await this.advance(uptimeMs)

    this.setOutage(true)
    if (leaving !== 'none')
      for (const { at, dht } of this.publicNodes.splice(0, leaving === 'all' ? Infinity : 1)) {
        dht.close()
        this.world.leave(at)
      }
    if (leaving === 'all') this.startPublicNodes()
    if (uptimeMs === 0) this.restartAgent()
    await this.advance(outageMs * (restartAt ?? 0))
    if (restartAt !== null) this.restartAgent()
    this.addTorrent()
    await this.advance(outageMs * (1 - (restartAt ?? 0)))
    this.save()
    const savedNodes = decodeSavedState(this.savedState, 4).nodes
    this.check(uptimeMs === 0 || savedNodes.some((node) => !this.isAtHome(node)), 'no public node is saved')
    this.setOutage(false)

    // An agent whose announces the LAN has accepted waits for its regular interval.
    const mayMissOutage = lanNodeCount > 0 && outage === 'uplink' && uptimeMs > 0 && restartAt === null
    await this.advance(RECOVERY_MS + (mayMissOutage ? ANNOUNCE_INTERVAL_MS : 0))
    for (const atMs of this.announcedAtMs.values())
      this.check(clock.now() - atMs < ANNOUNCE_INTERVAL_MS + RECOVERY_MS, 'a torrent is not announced')
    await this.advance(QUIET_MINUTES * MINUTE_MS)
    this.save()
    for (const [host, times] of this.queryTimesByHost) {
      const rate = times.filter((ms) => ms > clock.now() - QUIET_MINUTES * MINUTE_MS).length / QUIET_MINUTES
      this.check(rate <= MAX_QUIET_QUERIES_PER_MINUTE, `${host} keeps sending ${rate} queries per minute`)
    }
  }

  async flap(durationMs: number): Promise<number> {
    const { uptimeMs, outageMs } = this.scenario
    const announces = new Set<number>()
    this.startPublicNodes()
    this.addTorrent()
    this.restartAgent()
    // The lookups of a download reveal each outage.
    this.agent!.subscribe('d'.repeat(40), { listenPort: 7000, needsPeers: true, onDhtPeers() {} }, true)
    while (this.world.clock.now() < durationMs) {
      await this.advance(uptimeMs)
      announces.add([...this.announcedAtMs.values()][0]!)
      this.setOutage(true)
      await this.advance(outageMs)
      this.setOutage(false)
    }
    return announces.size
  }

  private check(holds: boolean, violation: string): void {
    if (!holds)
      assert.fail(`${violation} at ${this.world.clock.now()} ms in ${JSON.stringify(this.scenario)}`)
  }

  /** Advances in steps, between which the promises of the DHT settle. */
  private async advance(ms: number): Promise<void> {
    for (let leftMs = ms; leftMs > 0; leftMs -= 500) {
      this.world.clock.advance(Math.min(leftMs, 500))
      await setImmediate()
    }
  }

  private setOutage(isInOutage: boolean): void {
    this.isInOutage = isInOutage
    if (this.scenario.outage === 'interface') this.onNetworkChange()
  }

  private isCut(from: Endpoint, to: Endpoint): boolean {
    const { outage } = this.scenario
    if (!this.isInOutage || outage === 'dns') return false
    return outage === 'uplink'
      ? this.isAtHome(from) !== this.isAtHome(to)
      : this.isAgent(from) || this.isAgent(to)
  }

  private isAgent({ address }: Endpoint): boolean {
    return address === this.agentAt.address || address === this.secondAgentAt.address
  }

  private isAtHome(at: Endpoint): boolean {
    return this.isAgent(at) || isLocalAddress(at.address)
  }

  private startPublicNodes(): void {
    const { nodeCount, topology } = this.scenario
    for (let i = 0; i < nodeCount; i++) {
      let at = this.agentAt
      while (this.isAgent(at))
        at = this.world.randomEndpoint(topology === 'one subnet' ? this.agentAt : undefined)
      if (i === 0) this.bootstrapAddress = at.address
      this.publicNodes.push({ at, dht: this.startDht(at) })
    }
  }

  private addTorrent(): void {
    const infoHash = this.world.random.bytes(20).toHex()
    this.announcedAtMs.set(infoHash, -Infinity)
    this.subscribe(infoHash)
  }

  private subscribe(infoHash: string): void {
    this.agent?.subscribe(infoHash, { listenPort: 7000, needsPeers: false, onDhtPeers() {} }, true)
  }

  private restartAgent(): void {
    this.save()
    this.agent?.close()
    this.agent = this.startDht(this.agentAt)
    for (const infoHash of this.announcedAtMs.keys()) this.subscribe(infoHash)
    // Local peers send `port` messages.
    for (const { address, port } of this.lanEndpoints) this.agent.addNode(address, port)
  }

  private save(): void {
    if (this.agent === null) return
    const savedKeys = () => decodeSavedState(this.savedState, 4).nodes.map(endpointKey)
    const running = savedKeys().filter((key) => this.world.hostsByEndpoint.has(key))
    this.savedState = this.agent.encodeState()
    const lostCount = new Set(running).difference(new Set(savedKeys())).size
    this.check(lostCount === 0, `${lostCount} of ${running.length} saved nodes are lost`)
  }

  private startDht(at: Endpoint): Dht {
    const isAgent = this.isAgent(at)
    const isDown = () => isAgent && this.isInOutage && this.scenario.outage === 'interface'
    const network = {
      get isUp() {
        return !isDown()
      },
      onChange: (listener: () => void) => {
        if (isAgent) this.onNetworkChange = listener
        return () => {}
      },
      lookup: async () => {
        if (this.isInOutage && this.isAtHome(at)) throw new Error('DNS is down')
        return [this.bootstrapAddress]
      },
      announcedPort: (port: number) => port,
    }
    const udpPort = {
      families: [4],
      send: (bytes: Uint8Array, port: number, address: string) => this.send(at, { address, port }, bytes),
      onMessage: (handle: (bytes: Uint8Array, address: string, port: number) => void) => {
        for (const own of isAgent ? [at, this.secondAgentAt] : [at])
          this.world.hostsByEndpoint.set(endpointKey(own), {
            ...own,
            receive: (bytes, from) => handle(bytes, from.address, from.port),
          })
      },
    }
    return new Dht({
      network: network as unknown as Network,
      udpPort: udpPort as unknown as UdpPort,
      bootstrapHostPorts: ['bootstrap.example:6881'],
      mode: 'on',
      savedState: isAgent ? this.savedState : null,
      readOnly: false,
    })
  }

  private send(from: Endpoint, to: Endpoint, bytes: Uint8Array): void {
    const { clock, hostsByEndpoint } = this.world
    const message = decodeDht(bytes)
    const query = message?.kind === 'query' ? message.query : null
    if (query !== null) {
      const times = this.queryTimesByHost.getOrInsert(from.address, [])
      times.push(clock.now())
      const windowMs = clock.now() - (times.at(-MAX_QUERIES_PER_MINUTE) ?? -Infinity)
      if (windowMs < MINUTE_MS) this.check(false, `${from.address} floods the network`)
    }
    if (this.isCut(from, to)) return
    // Among few public nodes, the nodes that are closest to an info-hash can all be in the LAN.
    const { nodeCount, topology, outage } = this.scenario
    const isLanOnly = this.isInOutage && outage === 'uplink'
    const counts = !this.isAtHome(to) || (!isLanOnly && (nodeCount < 12 || topology === 'one subnet'))
    if (query?.method === 'announce_peer' && counts && hostsByEndpoint.has(endpointKey(to)))
      this.announcedAtMs.set(query.target.toHex(), clock.now())
    const usesSecondAddress = this.isAgent(from) && Number(to.address.at(-1)) % 2 === 0
    this.world.send(usesSecondAddress ? this.secondAgentAt : from, to, bytes)
  }
}

/** Gives this process the simulation's clock and random numbers, until the result is disposed. */
function replaceTimeAndRandomness({ clock, random }: SimulatedNetwork): Disposable {
  const stack = new DisposableStack()
  stack.defer(syncBuiltinESMExports)
  const replace = <T extends object>(owner: T, name: keyof T, value: unknown): void => {
    const original = owner[name]
    Object.assign(owner, { [name]: value })
    stack.defer(() => void Object.assign(owner, { [name]: original }))
  }
  replace(performance, 'now', () => clock.now())
  replace(globalThis, 'setTimeout', (run: () => void, ms: number) => clock.after(ms, run))
  replace(globalThis, 'clearTimeout', (timer?: Timer) => timer && clock.cancel(timer))
  replace(Math, 'random', () => random.nextFraction())
  replace(crypto, 'randomBytes', (count: number) => Buffer.from(random.bytes(count)))
  syncBuiltinESMExports()
  return stack
}
