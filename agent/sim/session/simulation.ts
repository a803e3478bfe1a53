// One run of the session simulator. A user sends commands to torrents that share files, while the agent
// crashes and its disks are full, slow, missing or failing. Then the faults end, and everything must come to
// rest. In a second kind of run, the disks are small and some torrents have no source (space.ts).

import { MemberClock } from '@skep/testing/sim/clock.ts'
import { type Facts, nextStep, type Step } from '../../session/plan/plan.ts'
import { parseMagnetLink } from '../../session/sources.ts'
import { CommandError } from '../../session/state/command-error.ts'
import type { TorrentRecord } from '../../session/state/record.ts'
import { streamableFileOf } from '../../session/stream-reader.ts'
import type { TorrentHandle } from '../../session/torrent-handle.ts'
import { CANARIES, type Canary, type CanaryName } from './canaries.ts'
import { SimulatedProcess } from './process.ts'
import { LimitedDisks } from './space.ts'
import { turn, useVirtualTimers } from './timers.ts'
import { type SimulatedTorrent, TORRENTS, torrentOf } from './torrents.ts'
import { DISKS, PIECES, World } from './world.ts'

const ACTIONS = 60
const FOLDERS = ['/a', '/a', '/a/done', '/b']
/** After the faults, each torrent has this long to download, move and fall asleep. */
const SETTLE_MS = 90_000
const MAX_STEPS_PER_INSTANT = 1000

/** Runs one seed. The result has the violated rule, or null. */
export async function simulateSession(
  seed: number,
  canary?: CanaryName,
  hasSmallDisks = false,
): Promise<World> {
  const simulation = new SessionSimulation(seed, canary && CANARIES[canary], hasSmallDisks)
  using _ = useVirtualTimers(simulation.processClock)
  await simulation.run()
  return simulation.world
}

/** Runs `script` instead of random actions. The seed determines only how long each access takes. */
export async function simulateScript(
  seed: number,
  script: (simulation: SessionSimulation) => Promise<void>,
): Promise<World> {
  const simulation = new SessionSimulation(seed, undefined, false)
  using _ = useVirtualTimers(simulation.processClock)
  simulation.world.files.clear()
  await simulation.start()
  await script(simulation)
  await simulation.advance(SETTLE_MS)
  return simulation.world
}

export class SessionSimulation {
  readonly world: World
  readonly processClock: MemberClock
  process!: SimulatedProcess
  private readonly queue
  private readonly space: LimitedDisks | null
  private readonly canary: Canary | undefined
  /** The commands and streams of this process that have not ended. */
  private readonly pending = new Set<{ readonly name: string }>()
  private stepsAtThisInstant = 0

  constructor(seed: number, canary: Canary | undefined, hasSmallDisks: boolean) {
    this.canary = canary
    this.world = new World(seed)
    const { random, clock, files } = this.world
    this.processClock = new MemberClock(clock, 0, 1)
    this.queue = { maxDownloads: random.pick([null, null, 1]), maxSeeds: null, stalledAfterSeconds: 120 }
    for (const content of ['film', 'song'])
      if (random.chance(0.25))
        files.set(`/a/${content}`, { content, pieces: PIECES, isUsers: true, version: 1 })
    this.space = hasSmallDisks || canary?.needsSmallDisks ? new LimitedDisks(this.world) : null
  }

  private plan(facts: Facts): Step {
    const { world, canary } = this
    const record = facts.record as TorrentRecord
    const torrent = this.process.session.torrents.get(record.infoHash)
    const step = canary && torrent ? canary.plant(nextStep(facts), facts, torrent) : nextStep(facts)
    world.check(++this.stepsAtThisInstant < MAX_STEPS_PER_INSTANT, `the planner repeats ${step} forever`)
    if (step === 'wait' || world.violation !== null) return 'wait'
    world.log(`${this.process.labelOf({ record })}: ${step}`)
    world.count(`step: ${step}`)
    return step
  }

  async run(): Promise<void> {
    const { world, space } = this
    const { random, disks, files } = world
    const userContents = [...files.values()].map(({ content }) => content)
    await this.start()
    if (space) world.clock.every(1000, () => space.checkProgress(this.process.session))
    for (let i = 0; i < ACTIONS; i++) {
      await this.advance(random.exponential(random.pick([20, 300, 3000])))
      if (space && random.chance(0.5)) await this.competeForSpace(space)
      else if (random.chance(0.04)) await this.restart(random.chance(0.7))
      else if (random.chance(0.08)) this.breakDisk()
      else if (random.chance(0.15)) for (const torrent of TORRENTS) this.sendCommand(torrent, true)
      else this.sendCommand(random.pick(TORRENTS), false)
    }
    world.log('the faults end')
    disks.clear()
    if (space) {
      await this.advance(this.queue.maxDownloads === null ? 3 * SETTLE_MS : 9 * SETTLE_MS)
      space.endShortage()
      await this.advance(3 * SETTLE_MS)
    }
    await this.advance(SETTLE_MS)
    this.checkRest(false)
    // A failed move waits for the user.
    const { session } = this.process
    for (const torrent of session.torrents.values())
      if (torrent.problem !== null || torrent.record.previousFolders.length > 0)
        this.track('repair', torrent.move(`/b/${this.process.labelOf(torrent)}`))
    this.track('resume all', session.resume([...session.torrents.values()]))
    await this.advance(space ? 4 * SETTLE_MS : SETTLE_MS)
    this.checkRest(true)
    for (const torrent of session.torrents.values()) this.track('remove', session.remove([torrent], true))
    await this.advance(10_000)
    this.checkRest(true)
    for (const [path, { isUsers, mayRemain }] of files)
      world.check(isUsers || mayRemain, `${path} is left behind`)
    for (const content of userContents)
      world.check(
        files.values().some((file) => file.isUsers && file.content === content),
        `the user's ${content} is lost`,
      )
  }

  async advance(ms: number, isDone = () => false): Promise<void> {
    const { clock } = this.world
    const endMs = clock.now() + ms
    do {
      await turn()
      this.stepsAtThisInstant = 0
      if (this.world.violation !== null || isDone()) return
    } while (clock.nextDueMs() <= endMs && clock.runNextEvent())
    clock.advance(endMs - clock.now())
  }

  async start(): Promise<void> {
    this.process = new SimulatedProcess(this.world, this.space, this.queue, (facts) => this.plan(facts))
    await this.process.session.loadAndStartTorrents()
  }

  private async restart(isCrash: boolean): Promise<void> {
    const { world, process } = this
    world.log(isCrash ? 'the agent crashes' : 'the agent stops')
    world.count(isCrash ? 'crashes' : 'shutdowns')
    if (!isCrash) {
      let hasStopped = false
      void process.session.stop().then(() => (hasStopped = true))
      await this.advance(300_000, () => hasStopped)
      world.check(hasStopped, 'the shutdown does not end')
      world.check(process.announcing.size === 0, 'a torrent still announces after the shutdown')
      world.check(
        !process.allFiles.values().some(({ isOpen }) => isOpen),
        'files are open after the shutdown',
      )
    }
    this.processClock.clear()
    this.pending.clear()
    await this.start()
  }

  private breakDisk(): void {
    const { random, disks, clock } = this.world
    const disk = random.pick(DISKS)
    const state = random.pick(
      disk === '/data' ? (['slow', 'full', 'failing'] as const) : (['slow', 'full', 'missing'] as const),
    )
    this.world.log(`${disk} is ${state}`)
    this.world.count(`disks: ${state}`)
    disks.set(disk, state)
    clock.after(random.exponential(8000), () => disks.delete(disk) && this.world.log(`${disk} works`))
  }

  /** Changes who needs space, who can use it, or who comes first. */
  private async competeForSpace(space: LimitedDisks): Promise<void> {
    const { world } = this
    const { session } = this.process
    const [target, folder] = [world.random.pick(TORRENTS), world.random.pick(FOLDERS)]
    const torrent = session.torrents.get(target.infoHash)
    const action = world.random.pick([
      'source',
      'source',
      'top',
      'bottom',
      'force',
      'upload',
      'fill',
      'wait',
    ] as const)
    if (action === 'source') space.changeSource(target.infoHash)
    else if (action === 'upload') void space.upload(folder).catch(() => world.count('refused uploads'))
    else if (action === 'fill') space.changeOtherFiles(folder)
    else if (action === 'wait') await this.advance(world.random.below(60_000))
    else if (!torrent || !world.database.has(target.infoHash)) this.sendCommand(target, true)
    else if (action === 'force') this.track(`${target.label} force`, session.resume([torrent], true))
    else this.track(`${target.label} ${action}`, session.scheduler.moveInQueue([torrent], action))
  }

  /** A command may be refused, but it must end. */
  track(name: string, result: Promise<unknown>): void {
    const command = { name }
    this.world.log(`> ${name}`)
    this.pending.add(command)
    void result
      .catch((error: Error) => {
        this.world.log(`< ${name}: ${error.message}`)
        this.world.check(error instanceof CommandError, `${name} throws ${error.stack}`)
      })
      .then(() => this.pending.delete(command))
  }

  /** In a burst, each torrent is added, moved or deleted, so that torrents meet at their shared files. */
  private sendCommand(target: SimulatedTorrent, isBurst: boolean): void {
    const { process, world } = this
    const { random } = world
    const { session } = process
    const torrent = session.torrents.get(target.infoHash)
    const send = (name: string, run: () => Promise<unknown>): void =>
      this.track(`${target.label} ${name}`, Promise.try(run))
    if (torrent === undefined) {
      const fields = { folder: isBurst ? '/a' : random.pick(FOLDERS), paused: random.chance(0.2) }
      const incompleteDir = random.chance(0.3) ? '/incomplete' : null
      const source = random.chance(0.2)
        ? parseMagnetLink(`magnet:?xt=urn:btih:${target.infoHash}`)
        : target.source
      send(`add ${JSON.stringify({ ...fields, incompleteDir, isLink: !source.file })}`, () =>
        session.add(source, fields, { incompleteDir }),
      )
      return
    }
    // The control protocol knows a torrent only once it is stored.
    if (!world.database.has(target.infoHash)) return
    if (torrent.record.paused) process.toldToStop.add(torrent)
    const [folder, name] = [random.pick(FOLDERS), random.pick([target.content, 'other'])]
    const files = process.filesOf(torrent)
    const release = (run: () => Promise<unknown>) => () => {
      process.noteEarlierUsers(torrent)
      return run()
    }
    const stop = (run: () => Promise<unknown>) => () => {
      process.toldToStop.add(torrent)
      if (files) files.wasPaused = true
      return run().finally(() =>
        torrent.whenIdle().then(() => torrent.record.paused || process.toldToStop.delete(torrent)),
      )
    }
    const pause = () => {
      if (files) files.allowedRepairs = 0
      return session.pause([torrent])
    }
    const repair = () => {
      if (files) files.allowedRepairs++
      return torrent.requestRecheck('repair')
    }
    const commands: [string, () => Promise<unknown>][] = [
      [`move ${folder}`, release(() => torrent.move(folder))],
      [`move ${folder}`, release(() => torrent.move(folder))],
      [`set destination ${folder}`, release(() => torrent.setDestination(folder))],
      [`rename ${name}`, release(() => torrent.rename({ file: 0, name }))],
      ['remove with data', release(() => session.remove([torrent], true))],
      ['remove', () => (random.chance(0.3) ? session.remove([torrent], false) : torrent.whenIdle())],
      ['pause', stop(pause)],
      ['replace passkey', stop(() => torrent.replaceUrls({ tiers: [] }))],
      ['resume', () => session.resume([torrent])],
      ['resume', () => session.resume([torrent])],
      ['verify', () => torrent.requestRecheck()],
      ['verify --overwrite', repair],
      ['prioritize', () => torrent.setPriorities({ files: [{ file: 0, priority: 'high' }] })],
      ['handshake', () => torrent.swarm.wake()],
      ['stream', () => this.stream(torrent)],
      ['stream', () => this.stream(torrent)],
    ]
    send(...random.pick(isBurst ? commands.slice(0, 5) : commands))
  }

  /** A slow reader must get all bytes, unless the torrent is removed or some are not on a working disk. */
  async stream(torrent: TorrentHandle): Promise<void> {
    const { world, process } = this
    const label = process.labelOf(torrent)
    const { data, source } = torrentOf(torrent.record.infoHash)
    const { contents } = source.file!
    const [chunks, files] = [[] as Uint8Array[], process.filesOf(torrent)]
    if (files === null) return
    const wasComplete = files.entry?.pieces === PIECES && torrent.record.completedAt !== null
    const diskFaults = (): number => world.counts.get('disks: missing') ?? 0
    const faultsBefore = [...world.disks.values()].includes('missing') ? -1 : diskFaults()
    try {
      for await (const chunk of streamableFileOf(torrent, contents, 0)!.read(
        0,
        data.length,
        new AbortController().signal,
      )) {
        chunks.push(Buffer.from(chunk))
        await new Promise((resolve) => setTimeout(resolve, world.random.exponential(1000)))
      }
      world.check(Buffer.concat(chunks).equals(data), `the stream of ${label} has wrong bytes`)
      world.count('complete streams')
    } catch (error) {
      const { isEnding, failure } = torrent.lifecycle
      const isExcused =
        isEnding ||
        failure?.unavailableFiles ||
        (wasComplete ? diskFaults() !== faultsBefore : !torrent.shouldRun || failure)
      world.check(isExcused, `the stream of ${label} ends early: ${error}`)
      throw error
    }
  }

  /** Without faults, nothing is pending, and torrents seed. Before a repair, a failed move may stop one. */
  private checkRest(isRepaired: boolean): void {
    const { world, process } = this
    world.check(world.database.size === process.session.torrents.size, 'a removed torrent is still stored')
    const waitsForQueue = (name: string): boolean => !isRepaired && name.endsWith('stream')
    for (const { name } of this.pending) world.check(waitsForQueue(name), `${name} does not end`)
    for (const torrent of process.session.torrents.values()) {
      const { record, state, swarm, problem } = torrent
      const label = process.labelOf(torrent)
      const { failure, finalMoveFailure } = torrent.lifecycle
      world.check(
        !(failure ?? finalMoveFailure)?.isStateFault || (record.paused && !failure),
        `${label} still waits for the state`,
      )
      const isMoveStuck = record.previousFolders.length > 0 || finalMoveFailure !== null
      if (!isRepaired && (record.paused || isMoveStuck || problem?.code === 'other')) continue
      if (isRepaired && finalMoveFailure?.problem.code === 'EEXIST') continue
      const files = process.filesOf(torrent)
      world.check(state === 'seeding', `${label} is ${state} at rest (${problem?.message})`)
      world.check(process.announcing.has(torrent), `${label} does not announce`)
      world.check(swarm.isDormant, `${label} stays awake`)
      world.check(
        files?.file?.pieces === PIECES && files.entry?.root === record.folder,
        `${label} lacks its file`,
      )
      world.check(record.finalFolder === null && !record.completionHookDue, `${label} has unfinished work`)
      world.check(record.completedEvent === 'done' && !record.verifying, `${label} has unreported work`)
    }
  }
}
