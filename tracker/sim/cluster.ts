// A simulated cluster in one thread and in virtual time: members with virtual disks, a seeded network, and
// clients. It provides the operations; runner/faults.ts injects the failures and workload.ts generates the requests.

import { MemberClock, VirtualClock } from '@skep/testing/sim/clock.ts'
import { type Crash, type DiskFault, VirtualDisk } from '@skep/testing/sim/disk.ts'
import { Network, RELIABLE_CONDITIONS } from '@skep/testing/sim/network.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { leaseMs } from '../replica/leadership/lease.ts'
import { KEEPALIVE_TICKS } from '../replica/member-wiring.ts'
import { BootstrapError } from '../replica/membership/bootstrap/flow.ts'
import { IncarnationRejected } from '../replica/directory/incarnations.ts'
import type { MembershipRequest } from '../replica/membership/requests.ts'
import { BULK } from '../replica/transport/frames/types.ts'
import type { BootstrapRecord } from '../swarm/entries/entry.ts'
import { allocate } from '../swarm/table/layout.ts'
import { Store } from '../swarm/table/store.ts'
import { producerBuffers } from '../threads/producer.ts'
import { Control, controlBuffer } from '../threads/state.ts'
import { addressOfMember } from './host.ts'
import { bootstrapRecordAt, drawBootstrapRecord, LIMITS } from './bootstrap.ts'
import { canaryDisk } from './canaries.ts'
import { Checkers } from './checkers.ts'
import { Connections } from './connections.ts'
import { simulatedLogDisk } from './env/disk.ts'
import { type Datagram, type Endpoint, FrontEnd } from './front-end.ts'
import { SimulatedPasskey } from './passkeys.ts'
import { type Frame, KEEPALIVE_MS, type Member, MISSED } from './host.ts'
import { Restores } from './restores.ts'
import type { ClusterOptions, SimulatedNode } from './node.ts'
import { DISK_FAULTS, Trace } from './env/trace.ts'
import { drawUpgrade, levelAt } from './upgrade.ts'
import { Client, clientOfTransaction, type SimulatedClient, type WorkloadWorld } from './workload.ts'

const MAX_PENDING_COMMITS = 64
const MAX_QUEUED_REFRESHES = 256
/** Maximum number of nodes ever created. It is below the first client number. */
const MAX_NODES = 16
/** Offset of the clients' network numbers, which follow those of the members. */
const CLIENTS_FROM = 1000
const INTERNET = { delayMs: 1, jitterMs: 4, loss: 0.01, repeat: 0.01, reorder: 0.2 }
/** Delay before a process that has exited or stopped is restarted. */
const RESTART_DELAY_MS = 1000

export class Cluster {
  readonly clock = new VirtualClock()
  readonly random: Random
  readonly trace: Trace
  readonly checkers: Checkers
  readonly connections: Connections
  readonly clients: readonly Client[]
  /** Flood clients by number. Their numbers follow those of the regular clients. */
  readonly crowds = new Map<number, SimulatedClient>()
  readonly infoHashes: readonly Uint8Array[]
  readonly world: WorkloadWorld
  readonly seats: SimulatedNode[] = []
  readonly restores = new Restores()
  readonly passkeys = new SimulatedPasskey()
  /** True if asynchronous work is pending, which must run before time advances. */
  stirred = false
  /** If true, upgrade restarts are postponed. */
  quiet = false
  private readonly o: ClusterOptions
  private readonly bootstrap: BootstrapRecord
  private readonly initial: readonly { readonly name: string; readonly address: string }[]
  private readonly internet: Network<() => void>
  private readonly seedsOfMembers: Random

  constructor(options: ClusterOptions) {
    this.o = options
    this.random = new Random(options.seed)
    const { random, clock } = this
    this.trace = new Trace(() => clock.now(), options.print)
    const numbers = Array.from({ length: options.members }, (_, i) => i + 1)
    this.initial = numbers.map((n) => ({ name: nameOf(n), address: addressOfMember(n) }))
    this.infoHashes = Array.from({ length: options.swarms }, () => random.bytes(20))
    this.bootstrap = drawBootstrapRecord(random, options.expires)
    this.checkers = new Checkers({
      swarms: this.infoHashes.map((hash) => [...new Int32Array(hash.buffer)]),
      expires: options.expires,
      lifeMs: 2 * this.bootstrap.settings.intervalMaxSeconds * 1000,
      // The lease duration as measured by the slowest clock.
      staleMs: leaseMs(KEEPALIVE_TICKS * MISSED, KEEPALIVE_MS / KEEPALIVE_TICKS) * (1 + 1.1 * options.drift),
      now: () => clock.now(),
      trace: this.trace,
    })
    this.connections = this.connect(random.fork())
    this.internet = new Network(clock, random.fork(), { deliver: (_from, _to, arrive) => arrive() })
    this.internet.weather = INTERNET
    this.seedsOfMembers = random.fork()
    for (const number of numbers) this.addSeat(nameOf(number), false)
    this.world = this.makeWorld()
    const crowd = { ...options, infoHashes: this.infoHashes }
    this.clients = Array.from({ length: options.clients }, (_, i) => new Client(this.world, crowd, i + 1))
  }

  private connect(random: Random): Connections {
    return new Connections({
      clock: this.clock,
      random,
      trace: this.trace,
      end: (number) => this.seat(number),
      deliver: (from, to, frame, member) => this.arrive(from, to, frame, member),
      stir: () => {
        this.stirred = true
      },
    })
  }

  /** Adds a node, optionally with a copy of the disk `copy`. Returns null if the node limit is reached. */
  addSeat(name: string, joins: boolean, copy: VirtualDisk | null = null): SimulatedNode | null {
    if (this.seats.length >= MAX_NODES) return null
    const number = this.seats.length + 1
    const clock = this.drawClock()
    const time = this.diskTime(() => seat)
    const disk = copy?.copy(time) ?? new VirtualDisk(time, this.random.fork(), this.o.pace)
    const seat: SimulatedNode = {
      number,
      name,
      joins,
      clock,
      disk,
      member: null,
      frontEnd: null,
      life: 0,
      // A copy runs the newest version, which may have written its disk.
      upgradedMs: copy === null ? drawUpgrade(this.random, this.o.upgrades, joins) : 0,
      lost: false,
      ending: false,
      copied: false,
      copyOf: 0,
      waiting: [],
    }
    this.seats.push(seat)
    if (seat.upgradedMs > 0) this.clock.after(seat.upgradedMs, () => this.upgrade(number))
    return seat
  }

  private upgrade(number: number): void {
    if (this.quiet) this.clock.after(RESTART_DELAY_MS, () => this.upgrade(number))
    else this.finish(number)
  }

  /** Starts a new replica that joins the cluster. With a lost member's name, it replaces that member. */
  join(name: string): void {
    const seat = this.addSeat(name, true)
    if (seat === null) return
    this.trace.note(seat.number, 'joins', 1)
    this.start(seat.number)
  }

  /** Creates a node's clock with a random origin and drift. */
  private drawClock(): MemberClock {
    const { random, o } = this
    return new MemberClock(this.clock, random.below(2 ** 20), 1 + o.drift * (2 * random.unit() - 1))
  }

  /**
   * Returns the clock for a node's disk. The disk keeps working while the process is paused, but completions
   * are delivered only when it resumes.
   */
  private diskTime(seat: () => SimulatedNode) {
    return {
      now: () => this.clock.now(),
      cancel: () => {},
      after: (ms: number, run: () => void) =>
        this.clock.after(ms, () => {
          const { clock, waiting } = seat()
          if (clock.standing) waiting.push(run)
          else {
            this.stirred = true
            run()
          }
        }),
    }
  }

  private makeWorld(): WorkloadWorld {
    return {
      ...{ clock: this.clock, checkers: this.checkers, passkeys: this.passkeys },
      random: this.random.fork(),
      // Clients may also reach a copy that runs alongside its original.
      members: () => [...this.members(), ...this.seats.filter(isRunningCopy).map((s) => s.number)],
      send: (client: number, member: number, from: Endpoint, bytes: Uint8Array) =>
        this.internet.send(CLIENTS_FROM + client, member, () =>
          this.request(client, member, { from, bytes }),
        ),
    }
  }

  /** Starts all members and clients. */
  begin(): void {
    for (const { number } of this.seats) this.start(number)
    for (const client of this.clients) client.begin()
  }

  /** Runs one event and the asynchronous work that it triggers. Returns false if no events remain. */
  async step(): Promise<boolean> {
    const more = this.clock.step()
    if (this.stirred) {
      this.stirred = false
      await new Promise((resolve) => setImmediate(resolve))
    }
    return more
  }

  private arrive(from: number, to: number, frame: Frame, member: Member): void {
    const seat = this.seat(to)
    this.whenAwake(seat, () => {
      if (seat.member !== member) return
      this.trace.note(to, 'receive', from, ...frame.label)
      member.receive(from, frame)
      this.stirred = true
    })
  }

  private request(client: number, to: number, datagram: Datagram): void {
    const seat = this.seat(to)
    const { frontEnd } = seat
    if (frontEnd === null) return
    const view = new DataView(datagram.bytes.buffer, datagram.bytes.byteOffset)
    this.trace.note(to, 'request', client, view.getUint32(8), view.getUint32(12))
    this.whenAwake(seat, () => frontEnd.receive(datagram))
  }

  private onResponse(seat: SimulatedNode, to: Endpoint, bytes: Uint8Array): void {
    const { member, number } = seat
    if (member === null) return
    // A copy may respond to connects, but never to announces (action 1) or scrapes (action 2).
    const view = new DataView(bytes.buffer, bytes.byteOffset)
    const [action, transaction] = [view.getUint32(0), view.getUint32(4)]
    if (seat.copied && [1, 2].includes(action)) this.checkers.fail(`m${number} runs from a copied disk and served a request`)
    const client = clientOfTransaction(transaction)
    this.trace.note(number, 'answer', client, action, transaction, member.applied)
    this.checkers.answer(number, member.leads ? member.term : 0, bytes)
    const speaker = this.clients[client - 1] ?? this.crowds.get(client)!
    this.internet.send(number, CLIENTS_FROM + client, () => speaker.receive(number, to, bytes))
  }

  private whenAwake(seat: SimulatedNode, run: () => void): void {
    if (seat.clock.standing) seat.waiting.push(run)
    else run()
  }

  seat(number: number): SimulatedNode {
    return this.seats[number - 1]!
  }

  /** Returns the nodes whose process is running or paused. */
  running(): number[] {
    return this.seats.filter((s) => s.member !== null).map((s) => s.number)
  }

  /** Returns the current members according to the leader, excluding those that are permanently lost. */
  members(): number[] {
    const leader = this.leader()
    const all = leader === 0 ? this.living() : this.seat(leader).member!.others
    const astray = all.find((n) => this.seat(n).copyOf !== 0)
    if (astray !== undefined)
      this.checkers.fail(`the cluster recorded m${this.seat(astray).copyOf} at the address of a copy`)
    return all.filter((n) => !this.seat(n).lost)
  }

  /** Returns the addresses of all members except one, as DNS would. */
  private addresses(but: number): string[] {
    return this.members()
      .filter((n) => n !== but)
      .map(addressOfMember)
  }

  /** Returns the number of requests on all nodes that are waiting for a commit. */
  parked(): number {
    return this.seats.reduce((sum, s) => sum + (s.frontEnd?.parked ?? 0), 0)
  }

  /** Returns the nodes that still have their disk, members or not, excluding copies. */
  living(): number[] {
    return this.seats.filter((s) => !s.lost && s.copyOf === 0).map((s) => s.number)
  }

  /** Returns the node that leads in the highest term, or 0 if there is none. */
  leader(): number {
    let best: SimulatedNode | null = null
    for (const s of this.seats)
      if (s.member?.leads && (best === null || s.member.term > best.member!.term)) best = s
    return best?.number ?? 0
  }

  start(number: number): void {
    const seat = this.seat(number)
    if (seat.member !== null || seat.lost) return
    const { trace, o } = this
    const life = ++seat.life
    trace.note(number, 'start', life)
    const store = new Store(allocate(LIMITS, true))
    const control = new Control(controlBuffer())
    control.setIntervalSeconds(this.bootstrap.settings.intervalSeconds)
    const producer = producerBuffers(MAX_PENDING_COMMITS, MAX_QUEUED_REFRESHES)
    const { clock } = seat
    const mine = (): boolean => seat.life === life && seat.member !== null
    const frontEnd = new FrontEnd({
      ...{ clock, store, control, producer, canary: o.canary, changesPerSecond: o.changesPerSecond },
      seed: this.seedsOfMembers.word() | 0,
      answered: (to, bytes) => this.onResponse(seat, to, bytes),
      parked: (...of) => this.checkers.parked(number, ...of),
      published: () => seat.member?.wake(),
    })
    const disk = simulatedLogDisk(seat.disk, `m${number}`)
    seat.frontEnd = frontEnd
    this.stirred = true
    seat.member = o.start({
      number,
      life,
      name: seat.name,
      address: addressOfMember(this.connections.metAt(number)),
      initialMembers: seat.joins ? [] : this.initial,
      join: seat.joins ? this.addresses(number) : null,
      maxVoters: o.maxVoters,
      level: levelAt(seat.upgradedMs, this.clock.now()),
      birth: (clusterId, level) => bootstrapRecordAt(this.bootstrap, clusterId, level),
      identified: (id) => mine() && !seat.copied && this.checkers.identified(number, id),
      core: o.core,
      clock,
      disk: canaryDisk(o.canary, disk),
      store,
      control,
      producers: frontEnd.producers,
      snapshotLogBytes: o.snapshotLogBytes,
      ...{ preferHighest: o.preferHighest, restores: this.restores, passkeys: this.passkeys },
      random: this.seedsOfMembers.fork(),
      breaks: (from, channel) => mine() && this.connections.network.break(from, number, channel),
      isDown: (to, channel) => this.connections.isDown(number, to, channel),
      witness: seat.copied ? this.checkers.copyWitness(number) : this.checkers.witness(number, life, store),
      canary: o.canary,
      note: (kind, ...numbers) => trace.note(number, kind, ...numbers),
      send: (to, frame) => mine() && this.connections.send(number, to, frame),
      wakeFrontEnd: () => frontEnd.wake(),
      stir: () => {
        this.stirred = true
      },
      ended: (error, bug) => mine() && this.ended(seat, error, bug),
      stopped: () => {
        if (!mine()) return
        trace.note(number, 'stopped')
        this.down(seat, 'process')
        this.clock.after(RESTART_DELAY_MS, () => this.start(number))
      },
    })
  }

  private ended(seat: SimulatedNode, error: unknown, bug: boolean): void {
    const gone =
      error instanceof BootstrapError ? /^member (\d+) .* was removed by/.exec(error.message) : null
    if (gone !== null && this.checkers.wasRemoved(Number(gone[1]))) {
      this.trace.note(seat.number, 'gone')
      this.down(seat, 'process')
      seat.lost = true
      return
    }
    if (error instanceof IncarnationRejected && (seat.copied || this.o.canary !== null)) {
      this.trace.note(seat.number, 'refused')
      this.down(seat, 'process')
      seat.lost = true
      return
    }
    if (bug) {
      const text = error instanceof Error ? (error.stack ?? error.message) : String(error)
      this.checkers.fail(`m${seat.number} exited: ${text}`)
      return
    }
    this.trace.note(seat.number, 'exit')
    this.down(seat, 'process')
    this.clock.after(RESTART_DELAY_MS, () => this.start(seat.number))
  }

  /** Stops a node gracefully, as for an upgrade. It is restarted shortly after it has stopped. */
  finish(number: number): void {
    const { member } = this.seat(number)
    if (member === null) return
    this.trace.note(number, 'stops')
    this.seat(number).ending = true
    member.finish()
    this.stirred = true
  }

  /** Crashes a node's process, or its whole machine with `power`. */
  crash(number: number, how: Crash): void {
    const seat = this.seat(number)
    if (seat.member === null) return
    this.trace.note(number, 'crash', how === 'power' ? 1 : 0)
    this.down(seat, how)
  }

  /** Tears down a node's process and simulates the crash on its disk. */
  down(seat: SimulatedNode, how: Crash): void {
    seat.member?.stop()
    seat.member = null
    seat.ending = false
    seat.frontEnd = null
    seat.waiting = []
    for (const other of this.seats) {
      other.member?.broken(seat.number, BULK)
      if (how === 'process') other.member?.left(seat.number)
    }
    this.connections.giveBack(seat.number)
    seat.disk = seat.disk.crash(how)
    this.stirred = true
    seat.clock.clear()
    // After a reboot, the monotonic clock has a new origin.
    if (how === 'power') seat.clock = this.drawClock()
    else if (seat.clock.standing) seat.clock.goOn()
  }

  /** Destroys a node's disk, so that the member never returns under its ID. */
  loseDisk(number: number): void {
    const seat = this.seat(number)
    this.trace.note(number, 'lostDisk')
    this.down(seat, 'power')
    seat.lost = true
  }

  /** Sends a membership or leadership request to the leader. */
  change(request: MembershipRequest): void {
    const leader = this.leader()
    if (leader === 0) return
    this.seat(leader).member!.change(request)
    this.stirred = true
  }

  stand(number: number): void {
    const { clock, member } = this.seat(number)
    if (member === null || clock.standing) return
    this.trace.note(number, 'stand')
    clock.stop()
  }

  goOn(number: number): void {
    const seat = this.seat(number)
    if (!seat.clock.standing) return
    this.trace.note(number, 'goOn')
    seat.clock.goOn()
    this.stirred = true
    for (const run of seat.waiting.splice(0)) run()
  }

  setDiskFault(number: number, fault: DiskFault): void {
    const { disk } = this.seat(number)
    if (disk.fault === fault) return
    disk.fault = fault
    this.trace.note(number, 'diskFault', DISK_FAULTS.indexOf(fault))
  }

  setPace(number: number, factor: number): void {
    const { syncMs, syncJitterMs } = this.o.pace
    this.seat(number).disk.pace = { syncMs: syncMs * factor, syncJitterMs: syncJitterMs * factor }
    this.trace.note(number, 'diskPace', syncMs * factor)
  }

  jump(number: number, ms: number): void {
    this.seat(number).clock.jump(ms)
    this.trace.note(number, 'jump', ms)
  }

  cut(from: number, to: number): void {
    this.connections.network.cut(from, to)
    this.trace.note(from, 'cut', to)
  }

  mend(from: number, to: number): void {
    this.connections.network.mend(from, to)
    this.trace.note(from, 'mend', to)
  }

  clog(from: number, to: number, ms: number): void {
    this.connections.network.clog(from, to, ms)
    this.trace.note(from, 'clog', to, ms)
  }

  /** Clears all faults, stops all copies and restarts the stopped nodes. */
  heal(): void {
    this.trace.note(0, 'heal')
    this.connections.network.heal()
    this.connections.network.weather = RELIABLE_CONDITIONS
    for (const seat of this.seats) {
      if (seat.copyOf !== 0) this.crash(seat.number, 'process')
      seat.lost ||= seat.copyOf !== 0
      if (seat.lost) continue
      this.setDiskFault(seat.number, 'none')
      this.setPace(seat.number, 1)
      this.goOn(seat.number)
      this.start(seat.number)
    }
  }

  /** Stops all members, to free their groups in the shared Raft core. */
  end(): void {
    for (const seat of this.seats) seat.member?.stop()
  }
}

const isRunningCopy = (s: SimulatedNode): boolean => s.copyOf !== 0 && !s.lost
const nameOf = (number: number): string => `r${number}`
