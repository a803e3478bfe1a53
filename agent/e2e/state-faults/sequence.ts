// One run of the seeded test: rounds of random commands, each followed by a fault of the agent's state.

import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { ProgramEnded } from '@skep/testing/harness/processes.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { captureState } from '../../storage/sim/state.ts'
import {
  type Files,
  mixFiles,
  outdatedPages,
  readFiles,
  replaceFiles,
} from '../../storage/sim/state-files.ts'
import { AGENT_COMMANDS, type Context, TORRENT_COMMANDS } from './commands.ts'
import { DISK_FAULTS, damageRow, deleteFile, flipBit, HOLD, inject, READS, straceCommand } from './faults.ts'
import type { Fixture, Signal } from './fixture.ts'
import { Model, type Torrent } from './model.ts'

const ROUNDS = 6
const BATCHES_PER_ROUND = 2
const MIN_SEEDS = 10

type DiskFault = keyof typeof DISK_FAULTS
export type FaultName = (typeof FAULT_NAMES)[number]

export const FAULT_NAMES = [
  ...(Object.keys(DISK_FAULTS) as DiskFault[]),
  'kill',
  'interrupted repair',
  'disturbed start',
  'damaged row',
  'damaged database',
  'damaged log',
  'damaged other file',
  'older database',
  'older files',
  'later copy',
  'older page',
  'missing file',
  'damaged row while running',
] as const
/** A dormant seed cannot load its metadata during these faults. */
const PREVENTS_READS: readonly DiskFault[] = ['failing reads', 'intermittent errors']
/** A write may succeed during these faults, so the agent need not show a problem. */
const ALLOWS_WRITES: readonly DiskFault[] = [...PREVENTS_READS, 'full disk', 'read lock']

export class Sequence {
  private readonly f: Fixture
  private readonly model: Model
  private readonly trace: (step: string) => void
  private random: Random
  private isHealthy = true
  /** The agent's warning after its last start, which is about earlier damage. */
  private warningAtStart = ''
  /** The torrents that have been in each copy of the database since the last `backUp`. */
  private copied: Torrent[] = []
  private backup = { bytes: Buffer.alloc(0), torrents: [] as Torrent[] }
  /** The data directory at earlier times, oldest first. */
  private readonly history: Files[] = []

  constructor(fixture: Fixture, seed: number, trace: (step: string) => void) {
    this.f = fixture
    this.model = new Model(fixture)
    this.random = new Random(seed)
    this.trace = trace
  }

  /** Rejects at the first violation of an invariant. */
  async run(faults: readonly FaultName[]): Promise<void> {
    const { model } = this
    // Each round has its own generator, so that a replay has the same faults even if a race ends differently.
    for (const [round, random] of Array.from({ length: ROUNDS }, () => this.random.fork()).entries()) {
      const [fault, signal] = [random.pick(faults), random.pick(['SIGKILL', 'SIGTERM'] as const)]
      const makesBackup = round === 0 || random.chance(0.2)
      this.random = random
      for (let i = model.seeds.length; i < MIN_SEEDS; i++) await this.sendToAgent('download')
      await model.check()
      if (makesBackup) await this.backUp()
      for (let i = 0; i < BATCHES_PER_ROUND; i++) await this.sendBatch(model.listed).then(() => model.check())
      await this.applyFault(fault, signal)
      await this.f.leechAll(model.seeds)
    }
    // Shows what the agent has stored, and which files it owns.
    await this.restart('SIGKILL')
    await Promise.all(model.listed.map((torrent) => this.sendToTorrent('remove --data', torrent)))
    await model.check()
  }

  private applyFault(name: FaultName, signal: Signal): Promise<void> {
    switch (name) {
      case 'kill':
        return this.killDuringCommands()
      case 'interrupted repair':
        return this.interruptRepair()
      case 'disturbed start':
        return this.stop(signal)
          .then(() => this.disturbStart())
          .then(() => this.restart('SIGKILL'))
      case 'damaged row':
        return this.damageRow(signal)
      case 'damaged row while running':
        return this.damageRowWhileRunning(signal)
      case 'damaged database':
        return this.damageFile(signal, '')
      case 'damaged log':
        return this.damageFile('SIGKILL', '-wal')
      case 'damaged other file':
        return this.damageFile(signal, this.random.pick(['.copy', '.commit']))
      case 'older database':
        return this.restoreBackup(signal)
      case 'older files':
        return this.replaceFiles(signal, () => this.pickOlderFiles())
      case 'later copy':
        return this.copyTwice(signal)
      case 'older page':
        return this.replaceFiles(signal, () => this.pickOlderPage())
      case 'missing file':
        return this.damageFile(signal, this.random.pick(['', '-wal', '.copy', '.commit']), deleteFile)
      default:
        return this.withDiskFault(name)
    }
  }

  /** Some seeds get only peers during the fault. The other torrents get commands. */
  private async withDiskFault(name: DiskFault): Promise<void> {
    const { f, model, random } = this
    // Seeds are dormant after a start.
    if (random.chance(0.6)) await this.restart('SIGTERM')
    const [seeds, endsWithKill] = [model.seeds.slice(0, 2), random.chance(0.3)]
    const countStops = await f.watchStops(seeds)
    this.trace(`fault: ${name}`)
    const fault = await DISK_FAULTS[name](f)
    this.isHealthy = false
    const commands = this.sendBatch(
      model.listed.filter((torrent) => !seeds.includes(torrent)),
      'limit the agent',
    )
    const observe = async (): Promise<void> => {
      if (!ALLOWS_WRITES.includes(name))
        await f.until('the agent shows the problem', async () => (await f.warning()) !== this.warningAtStart)
      const pieces = seeds.map((seed) => f.leech(seed))
      if (PREVENTS_READS.includes(name)) await Promise.race([Promise.allSettled(pieces), sleep(1000)])
      else await Promise.all(pieces)
      await f.assertLive()
      await sleep(random.below(1500))
      this.trace(endsWithKill ? 'SIGKILL, and the fault ends' : 'the fault ends')
      if (endsWithKill) f.agent.program.kill('SIGKILL')
      await fault.end()
    }
    await Promise.all([commands, observe()])
    if (endsWithKill) await this.restart('SIGKILL')
    await f.until('the problem is no longer shown', async () => (await f.warning()) === this.warningAtStart)
    this.isHealthy = true
    await model.check()
    assert.ok(countStops() === 0, `one of the seeds ${seeds.map((seed) => seed.name)} has announced stopped`)
  }

  private async killDuringCommands(): Promise<void> {
    this.trace('fault: a kill during commands')
    this.isHealthy = false
    await Promise.all([
      this.sendBatch(this.model.listed),
      sleep(this.random.below(40)).then(() => this.f.stop('SIGKILL')),
    ])
    this.isHealthy = true
    await this.restart('SIGKILL')
  }

  /** Holds the check of a repair until a pause or a kill interrupts it, and then edits the file. */
  private async interruptRepair(): Promise<void> {
    const { f, model, random } = this
    const [[seed], pauses] = [model.seeds, random.chance(0.7)]
    if (seed === undefined) return
    this.trace(`fault: slow reads of ${seed.name}`)
    const reads = await inject(f, READS, HOLD, [seed.row!.path!])
    await this.sendToTorrent('verify --overwrite', seed)
    await reads.whenHit()
    if (pauses) await Promise.all([this.sendToTorrent('pause', seed), f.rows().then(reads.end)])
    else await Promise.all([this.stop('SIGKILL'), reads.end()])
    await this.sendToTorrent('edit', seed)
    await (pauses ? this.sendToTorrent('resume', seed) : f.start())
    await model.check()
  }

  /** Starts the agent with failing reads, or kills it at one of its changes to the files. */
  private async disturbStart(): Promise<void> {
    const { f, random } = this
    const first = random.between(1, 60)
    const [calls, effect] = random.pick([
      [READS, `error=EIO:when=${first}..${first + random.pick([0, 2, 1000])}`],
      [random.pick(['/^rename', '/^unlink', 'fsync']), `signal=KILL:when=${random.between(1, 3)}`],
    ] as const)
    this.trace(`fault: a start with ${calls}:${effect}`)
    await f.start([...straceCommand(f, calls, effect), '--daemonize', '--status=failed']).catch((error) => {
      if (!(error instanceof ProgramEnded)) throw error
    })
    await f.stop('SIGKILL')
  }

  private async damageRow(signal: Signal): Promise<void> {
    await this.stop(signal)
    this.flipBitInRow()
    await this.startAfterDamage()
  }

  private async damageRowWhileRunning(signal: Signal): Promise<void> {
    const { f, model } = this
    await this.restart('SIGTERM')
    const { seeds } = model
    // Waits until the agent has closed its database.
    await DISK_FAULTS['write lock'](f).then((lock) => lock.end())
    const damaged = this.flipBitInRow()
    if (damaged && seeds.includes(damaged)) await f.leech(damaged).catch(() => {})
    await f.leechAll(seeds.filter((seed) => seed !== damaged))
    await this.sendBatch(model.listed.filter((torrent) => torrent !== damaged))
    await this.stop(signal)
    await this.startAfterDamage()
  }

  /** Returns the torrent of the damaged row, if it has one. */
  private flipBitInRow(): Torrent | undefined {
    const { model, random } = this
    const key = damageRow(this.f.database, random, (keys) => random.pick(keys))
    const torrent = model.torrents.find(({ infoHash }) => key.includes(infoHash))
    this.trace(
      `fault: a flipped bit in the row ${torrent ? key.replace(torrent.infoHash, torrent.name) : key}`,
    )
    if (torrent === undefined) model.allowRollbackOfAgent()
    else if (torrent.row) model.allowRollback(torrent, !this.copied.includes(torrent))
    return torrent
  }

  /** The agent may lose something only if it says so. `damage` returns what it has done. */
  private async damageFile(signal: Signal, suffix: string, damage = flipBit): Promise<void> {
    const { f, model } = this
    await this.stop(signal)
    this.trace(`fault: state.db${suffix}: ${damage(f.database + suffix, this.random)}`)
    if (suffix === '.copy') this.copied = []
    // The end of the log may not have been synced, so its loss looks like a power failure.
    if (suffix === '-wal')
      for (const torrent of model.torrents) torrent.stored = { downloadedBytes: 0, uploadedBytes: 0 }
    await this.startAfterDamage(() => {
      if (suffix !== '.copy') this.allowRollback(suffix === '.commit' ? model.listed : this.copied)
    })
  }

  /** After a kill, the log of the newer database remains. SQLite then mixes the pages of both. */
  private async restoreBackup(signal: Signal): Promise<void> {
    await this.stop(signal)
    this.trace('fault: state.db is replaced by its backup')
    fs.writeFileSync(this.f.database, this.backup.bytes)
    await this.startAfterDamage(() =>
      this.allowRollback(signal === 'SIGKILL' ? this.copied : this.backup.torrents),
    )
  }

  /** Copies the directory of the running agent, and later again without deleting a file. Nothing is lost. */
  private async copyTwice(signal: Signal): Promise<void> {
    const { f, model } = this
    await this.sendToAgent('pair a device')
    f.agent.program.kill('SIGSTOP')
    const earlier = readFiles(f.dataDir)
    f.agent.program.kill('SIGCONT')
    await this.sendBatch(model.listed, 'download')
    await this.stop(signal)
    this.trace('fault: the directory is copied over an earlier copy')
    replaceFiles(f.dataDir, new Map([...earlier, ...readFiles(f.dataDir)]))
    await this.start((warning) => assert.equal(warning, this.warningAtStart))
  }

  /** `pick` builds a directory from `history`, which then ends with the present. */
  private async replaceFiles(signal: Signal, pick: () => Files): Promise<void> {
    const { f, model } = this
    await this.stop(signal)
    this.history.push(readFiles(f.dataDir))
    const files = pick()
    replaceFiles(f.dataDir, files)
    this.copied = []
    for (const torrent of model.torrents) torrent.stored = { downloadedBytes: 0, uploadedBytes: 0 }
    // Without any of these files, the agent starts for the first time.
    if (!['', '.copy', '.commit'].some((suffix) => files.has(`state.db${suffix}`))) this.allowRollback([])
    await this.startAfterDamage(() => this.allowRollback([]))
    // A torrent without its .torrent file is paused. The seeder cannot supply its metadata.
    const stored = new Map(captureState(f.database, 'metainfo/'))
    for (const torrent of model.listed)
      if (!stored.has(`metainfo/${torrent.infoHash}`)) await this.sendToTorrent('remove', torrent)
    await model.check()
  }

  private pickOlderFiles(): Files {
    const { files, times } = mixFiles(this.history, this.random)
    const time = times['state.db.commit'] ?? this.history.length
    // That can be a consistent rollback, which the agent cannot detect.
    if (time < this.history.length - 1 && [times['state.db'], times['state.db-wal']].includes(time))
      return this.pickOlderFiles()
    this.trace(`fault: at time ${this.history.length - 1}, the files are those of ${JSON.stringify(times)}`)
    return files
  }

  private pickOlderPage(): Files {
    const { history, random } = this
    const pages = [...outdatedPages(history.at(-1)!, random.pick(history.slice(0, -1)))]
    const ofDatabase = pages.filter(({ name }) => name === 'state.db')
    const { name, page, mixed } = random.pick(
      ofDatabase.length > 0 && random.chance(0.8) ? ofDatabase : pages,
    )
    this.trace(`fault: page ${page} of ${name} is older`)
    return mixed
  }

  private allowRollback(survivors: readonly Torrent[]): void {
    this.model.allowRollbackOfAgent()
    for (const torrent of this.model.torrents) this.model.allowRollback(torrent, !survivors.includes(torrent))
  }

  /** Makes a backup and a new copy of the database, with secrets that later commands may revoke. */
  private async backUp(): Promise<void> {
    const { f, model } = this
    await Promise.all([
      this.sendToAgent('pair a device'),
      ...model.seeds.slice(0, MIN_SEEDS / 2).map((seed) => this.sendToTorrent('create a link', seed)),
    ])
    await this.stop('SIGTERM')
    this.trace('backup')
    const bytes = fs.readFileSync(f.database)
    this.history.push(readFiles(f.dataDir))
    await f.restartWithNewCopy()
    await model.check()
    this.backup = { bytes, torrents: model.listed }
    this.copied = model.listed
  }

  private async restart(signal: Signal): Promise<void> {
    await this.stop(signal)
    await this.start((warning) =>
      assert.ok(warning === this.warningAtStart, 'the agent warns without damage'),
    )
  }

  private stop(signal: Signal): Promise<void> {
    this.trace(signal)
    this.copied = this.copied.filter(({ row }) => row !== undefined)
    return this.f.stop(signal)
  }

  private async startAfterDamage(onWarning = (): void => {}): Promise<void> {
    if (this.random.chance(0.3)) await this.disturbStart()
    await this.start((warning) => warning.includes('Nothing was lost') || onWarning())
  }

  private async start(onWarning: (warning: string) => void): Promise<void> {
    await this.f.start()
    const warning = await this.f.warning()
    if (warning !== this.warningAtStart) this.trace(`  warning: ${warning}`)
    if (warning !== '') onWarning(warning)
    this.warningAtStart = warning
    await this.model.check()
  }

  /** Sends one command for each torrent and some for the agent, all at once. */
  private sendBatch(
    torrents: readonly Torrent[],
    ...more: (keyof typeof AGENT_COMMANDS)[]
  ): Promise<unknown> {
    const forAgent = new Set([pickKey(this.random, AGENT_COMMANDS), ...more])
    return Promise.all([
      ...forAgent.values().map((name) => this.sendToAgent(name)),
      ...torrents.map((torrent) => this.sendToTorrent(this.pickCommand(torrent), torrent)),
    ])
  }

  /** Prefers the commands that continue a stopped torrent. */
  private pickCommand({ row }: Torrent): keyof typeof TORRENT_COMMANDS {
    const random = this.random.fork()
    if (row!.state === 'seeding' || random.chance(0.6)) return pickKey(random, TORRENT_COMMANDS)
    if (row!.state === 'failed') return random.pick(['verify --overwrite', 'verify --keep-both'])
    return row!.state === 'paused' ? 'resume' : 'offer all pieces'
  }

  private sendToAgent(name: keyof typeof AGENT_COMMANDS): Promise<void> {
    return this.send(name, AGENT_COMMANDS[name], false)
  }

  private sendToTorrent(name: keyof typeof TORRENT_COMMANDS, torrent: Torrent): Promise<void> {
    const label = `${torrent.name} (${torrent.row!.state}): ${name}`
    return this.send(
      label,
      (context) => TORRENT_COMMANDS[name](context, torrent),
      name === 'move' && torrent.mayAsk,
    )
  }

  /** During a fault, the agent may refuse any command or be killed before it responds. */
  private async send(
    label: string,
    command: (context: Context) => Promise<unknown>,
    mayBeRefused: boolean,
  ): Promise<void> {
    const { f, model, isHealthy } = this
    this.trace(`  ${label}`)
    await command({ f, model, isHealthy, random: this.random.fork() }).catch((error: Error) => {
      this.trace(`  ${label} -> ${error.message}`)
      const isRefusal = /^impossible:|closed the connection|^fetch failed|^terminated/.test(error.message)
      if (!isRefusal || (isHealthy && !mayBeRefused)) throw error
    })
  }
}

function pickKey<T extends object>(random: Random, table: T): keyof T {
  return random.pick(Object.keys(table)) as keyof T
}
