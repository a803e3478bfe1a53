// Entry point of `npm run crash:agent`. Repeatedly kills an agent while it downloads from another agent. The
// final file must be correct, and almost nothing may be downloaded twice. A TCP proxy between the agents
// counts the bytes, so the test does not rely on their own statistics.

import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { Remote } from '@skep/testing/harness/agent-client.ts'
import { freePorts, logTail, type Program, startProgram, until } from '@skep/testing/harness/processes.ts'
import { makeContent, sha256Of, writeTorrent } from '@skep/testing/harness/torrent.ts'
import { environment } from '@skep/testing/harness/tracker.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { CountingProxy } from './counting-proxy.ts'
import { runModel } from './ownership/run.ts'

const HELP = `npm run crash:agent -- [--rounds 100] [--megabytes 512] [--seed N] [--folder PATH] [--model N]

  --rounds N     kill -9 at a random moment of the download, so many times
  --megabytes N  size of what is downloaded
  --seed N       the bytes and the moments follow from it (the speed of a machine does not)
  --folder PATH  where the agents' folders are made: a real disk
  --model N      run the file ownership test instead: N random sequences of commands, file changes
                 and kill -9, in which no byte that the agent did not download may be changed or lost

Exit codes: 0 equal bytes, next to nothing fetched twice (--model: no sequence failed); 1 not so; 64 usage.`

const HOST = '127.0.0.1'
/**
 * Maximum fraction of the content that may be downloaded twice, in addition to `IN_FLIGHT_BYTES` per kill.
 */
const MAX_DUPLICATE_FRACTION = 0.02
/** Allowance per kill for pieces that were incomplete or not yet written. */
const IN_FLIGHT_BYTES = 1024 * 1024
/**
 * Maximum download limit in bytes per second. The limiter allows a burst of 200 ms, all of which can be in
 * flight.
 */
const MAX_RATE = 5e6
/** Time allowed for data to flow in each round. */
const FLOW_MS = 60_000
const END_MS = 300_000
/** Data counts as flowing after this many bytes. The handshakes are smaller. */
const FIRST_BYTES = 4096

type Settings = {
  readonly rounds: number
  readonly bytes: number
  readonly seed: number
  readonly folder: string
  /** Sequences of the file ownership test; null: run the download test. */
  readonly model: number | null
}

type Agent = { readonly program: Program; readonly remote: Remote }

type AgentSetup = {
  readonly name: string
  readonly host: string
  readonly folder: string
  readonly ports: readonly [listen: number, control: number]
  readonly more: readonly string[]
}

async function startAgent({ name, host, folder, ports, more }: AgentSetup): Promise<Agent> {
  const [listen, control] = ports
  const dataDir = join(folder, 'data')
  const program = startProgram(
    [
      ...[process.execPath, join(import.meta.dirname, '../../skep.ts'), 'agent', '--name', name],
      ...['--data-dir', dataDir, '--download-dir', join(folder, 'files')],
      ...['--listen-host', host, '--listen-port', String(listen), '--control-port', String(control)],
      ...['--dht', 'off', '--lsd', 'off', '--log-format', 'json', ...more],
    ],
    { log: join(folder, 'log'), env: environment() },
  )
  return { program, remote: await Remote.open(HOST, control, dataDir) }
}

const isSeeding = async ({ remote }: Agent): Promise<true | undefined> =>
  (await remote.list()).torrents[0]!.state === 'seeding' || undefined

type Outcome = {
  readonly kills: number
  readonly twiceBytes: number
  readonly lostBytes: number
  readonly restartMs: readonly number[]
}

/** Runs all rounds and returns the measurements. Throws if the download stalls or is corrupt. */
async function run({ rounds, bytes, seed }: Settings, folder: string): Promise<Outcome> {
  const random = new Random(seed)
  const ports = await freePorts(4)
  const [from, to] = ['sender', 'killed'].map((name, i): AgentSetup => {
    const home = join(folder, name)
    mkdirSync(join(home, 'files'), { recursive: true })
    // Limit the rate so that every round gets a share of the download. The downloader listens on an address
    // that the seeder does not know, so all traffic passes through the counting proxy.
    const more = i === 0 ? [] : ['--max-down', String(Math.min(MAX_RATE, Math.ceil((bytes / rounds) * 2)))]
    const host = i === 0 ? HOST : '127.0.0.2'
    return { name, host, folder: home, ports: [ports[2 * i]!, ports[2 * i + 1]!], more }
  }) as [AgentSetup, AgentSetup]
  const content = await makeContent(join(from.folder, 'files/content'), 'content', bytes, seed)
  const torrent = join(folder, 'content.torrent')
  writeTorrent(torrent, content, ['http://nobody.invalid/announce'])
  const sender = await startAgent(from)
  const infoHash = await sender.remote.add(torrent)
  await until('the sender has it all', FLOW_MS, () => isSeeding(sender))
  const tap = await CountingProxy.open(HOST, from.ports[0])

  const restartMs: number[] = []
  const start = async (): Promise<Agent> => {
    const agent = await startAgent(to)
    await agent.remote.add(torrent)
    await agent.remote.ask({ command: 'add-peers', torrent: infoHash, peers: [`${HOST}:${tap.port}`] })
    return agent
  }
  let agent = await start()
  let kills = 0
  // Bytes that were in transit at a kill and never read by the agent.
  let lostBytes = 0
  for (; kills < rounds; kills++) {
    const before = tap.bytes
    const startMs = performance.now()
    const timeout = new Promise<never>((_, reject) =>
      setTimeout(() => reject(new Error('no data flows')), FLOW_MS).unref(),
    )
    const end = until('the download ends', FLOW_MS, () => isSeeding(agent)).catch(() => timeout)
    const next = tap.reached(before + FIRST_BYTES).then(() => restartMs.push(performance.now() - startMs))
    await Promise.race([next, end, timeout])
    await Promise.race([tap.reached(before + random.below((1.2 * bytes) / rounds)), end, timeout])
    if (await isSeeding(agent)) break
    agent.program.kill('SIGSTOP')
    const [sent, unread] = [tap.bytes, tap.unread()]
    agent.program.kill('SIGKILL')
    await agent.program.stop()
    lostBytes += unread + tap.bytes - sent
    agent = await start()
    if ((kills + 1) % 10 === 0)
      process.stdout.write(`${kills + 1} kills: ${(tap.bytes / 1e6).toFixed(0)} MB sent\n`)
  }
  await agent.remote.ask({ command: 'settings', down: null })
  await until('the download ends', END_MS, () => isSeeding(agent))
  tap.close()
  if ((await sha256Of(join(to.folder, 'files/content'))) !== content.sha256) throw new Error('other bytes')
  for (const one of [agent, sender]) await one.program.stop()
  return { kills, twiceBytes: tap.bytes - bytes - lostBytes, lostBytes, restartMs }
}

function parseSettings(): Settings | number {
  try {
    const { values } = parseArgs({
      options: {
        rounds: { type: 'string', default: '100' },
        megabytes: { type: 'string', default: '512' },
        seed: { type: 'string', default: String(Date.now() % 1_000_000) },
        folder: { type: 'string', default: tmpdir() },
        model: { type: 'string' },
        help: { type: 'boolean' },
      },
    })
    if (values.help === true) {
      process.stdout.write(`${HELP}\n`)
      return 0
    }
    const positiveInteger = (name: 'rounds' | 'megabytes' | 'seed' | 'model'): number => {
      const value = Number(values[name])
      if (Number.isInteger(value) && value > 0 && value <= 1_000_000) return value
      throw new Error(`--${name}: a whole number above 0`)
    }
    const { folder } = values
    const model = values.model === undefined ? null : positiveInteger('model')
    return {
      rounds: positiveInteger('rounds'),
      bytes: positiveInteger('megabytes') * 1e6,
      seed: positiveInteger('seed'),
      folder,
      model,
    }
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n${HELP}\n`)
    return 64
  }
}

async function main(): Promise<number> {
  const settings = parseSettings()
  if (typeof settings === 'number') return settings
  const { bytes, rounds, seed, model } = settings
  if (model !== null) return runModel(model, seed, settings.folder)
  const folder = mkdtempSync(join(settings.folder, 'skep-crash-agent-'))
  try {
    const { kills, twiceBytes, lostBytes, restartMs } = await run(settings, folder)
    const maxDuplicateBytes = bytes * MAX_DUPLICATE_FRACTION + kills * IN_FLIGHT_BYTES
    const median = [...restartMs].sort((a, b) => a - b)[restartMs.length >> 1]!
    process.stdout.write(
      `${kills} kills in ${bytes / 1e6} MB: equal bytes, ${(twiceBytes / 1e6).toFixed(1)} MB fetched twice ` +
        `(${((100 * twiceBytes) / bytes).toFixed(2)} %, ${(twiceBytes / 1e3 / kills).toFixed(0)} kB a kill), ` +
        `${(lostBytes / 1e6).toFixed(1)} MB never read, data flows ${median.toFixed(0)} ms after a start\n`,
    )
    if (twiceBytes <= maxDuplicateBytes) return 0
    throw new Error(`more than ${(maxDuplicateBytes / 1e6).toFixed(0)} MB fetched twice`)
  } catch (error) {
    process.stdout.write(`FAILED  ${(error as Error).message}\n`)
    for (const log of ['killed/log', 'sender/log'])
      process.stdout.write(`${log}:\n${logTail(join(folder, log))}\n`)
    process.stdout.write(
      `again: npm run crash:agent -- --rounds ${rounds} --megabytes ${bytes / 1e6} --seed ${seed}\n`,
    )
    return 1
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}

process.exit(await main())
