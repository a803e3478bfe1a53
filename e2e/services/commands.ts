// skep publish and skep swarms as people and scripts run them. Refuses: what their own tests see without a
// tracker.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { bareEnvironment } from '@skep/testing/environment.ts'
import { type Step, stepOf } from './play.ts'
import { type Served, skepCommand } from './served.ts'

const TORRENT = join(import.meta.dirname, '../../wire/testdata/metainfo/hybrid.torrent')
const HASHES = ['da73a8f4d48a0715d53ee350e3fa3e15bb2113f9', '21bb7626714f8633cc25413e9ec37450789536ad']

type Done = { readonly code: number | null; readonly out: string; readonly err: string }

export function skep(...args: readonly string[]) {
  const [program, ...words] = skepCommand(...args)
  const child = spawn(program!, words, { env: bareEnvironment(), stdio: ['ignore', 'pipe', 'pipe'] })
  const said = { out: '', err: '' }
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]()
  child.stdout.on('data', (part) => (said.out += part))
  child.stderr.on('data', (part) => (said.err += part))
  const ended = once(child, 'close').then(([code]): Done => ({ code, ...said }))
  return { child, lines, ended }
}

export function must(right: boolean, what: unknown): void {
  if (!right) throw new Error(typeof what === 'string' ? what : JSON.stringify(what))
}

type Play = (served: Served) => Promise<void>
const whereOf = ({ url, dataDir }: Served): string[] => ['--http', new URL(url).host, '--data-dir', dataDir]

const publishes: Play = async ({ url }) => {
  const { code, out } = await skep('publish', TORRENT, '--http', new URL(url).host, '--port', '4100').ended
  must(code === 0 && HASHES.every((hash) => out.includes(hash)), out)
  must(out.includes(`tr=${encodeURIComponent(`${url}/announce`)}`) && out.includes('tr=udp'), out)
}

const lists: Play = async (served) => {
  type Swarm = { infoHash: string; name: string; sizeBytes: number; seeders: number }
  const { out } = await skep('swarms', 'list', '--json', ...whereOf(served)).ended
  const found = (JSON.parse(out) as Swarm[]).filter(({ infoHash }) => HASHES.includes(infoHash))
  must(found.length === 2, out)
  for (const { name, sizeBytes, seeders } of found)
    must(`${name} ${sizeBytes} ${seeders}` === 'c 20005 1', out)
}

const shows: Play = async (served) => {
  const { out, err } = await skep('swarms', 'show', HASHES[0]!.slice(0, 8), ...whereOf(served)).ended
  must(/seeder +127\.0\.0\.1:4100/.test(out), out + err)
}

const watches: Play = async (served) => {
  const where = whereOf(served)
  const watcher = skep('swarms', 'list', '--watch', '--json', '--filter', HASHES[1]!, ...where)
  const next = async () => JSON.parse((await watcher.lines.next()).value ?? 'null')
  must((await next())?.change === 'reset', 'no beginning')
  must((await next())?.seeders === 1, 'no swarm')
  await skep('publish', TORRENT, ...where, '--port', '4101').ended
  const changed = await next()
  must(changed.change === 'swarm' && changed.seeders === 2, changed)
  watcher.child.kill('SIGINT')
  const { code, err } = await watcher.ended
  must(code === 0 && err === '', { code, err })
}

const needsKey: Play = async (served) => {
  const { url, dataDir, controlPort, token } = served
  const settings = async (publish: string): Promise<void> => {
    const where = [`--control-port=${controlPort}`, `--data-dir=${dataDir}`]
    const set = await skep('ctl', 'settings', 'set', `publish=${publish}`, ...where).ended
    must(set.code === 0, set)
  }
  await settings('token')
  const own = await skep('publish', TORRENT, ...whereOf(served)).ended
  must(own.code === 0, own)
  const answer = await fetch(`${url}/skep.tracker.v1.Tracker/Publish`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', authorization: `Bearer ${token}` },
    body: JSON.stringify({ infoHash: HASHES[0], name: 'x', sizeBytes: 1, peerId: HASHES[1], port: 1 }),
  })
  const { code } = (await answer.json()) as { code: string }
  must(code === 'permission_denied', code)
  await settings('anyone')
}

const STEPS: readonly (readonly [string, Play])[] = [
  ['skep publish tells of both swarms of a hybrid torrent, with a link that names this tracker', publishes],
  ['skep swarms list --json gives them to a program', lists],
  ['skep swarms show has the peers, by the first digits of a hash', shows],
  ['skep swarms list --watch tells what changes, and ends cleanly by Ctrl-C', watches],
  ['where only a token publishes, the network key does, and a reading token does not', needsKey],
]

export async function playCommands(served: Served): Promise<Step[]> {
  const steps: Step[] = []
  for (const [name, run] of STEPS) steps.push(await stepOf(name, () => run(served)))
  return steps
}
