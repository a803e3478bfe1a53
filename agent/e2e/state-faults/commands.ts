// What the user does in the seeded test. Each command also updates the model.

import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { join } from 'node:path'
import type { Random } from '@skep/testing/sim/random.ts'
import { PAIRING_PATH } from '@skep/wire/agent/pairing.ts'
import { PIECE_BYTES } from '../../test/fixtures/seeder.ts'
import { type Fixture, HOST } from './fixture.ts'
import { Expected, hasIntactFile, type Model, newTorrent, type Torrent } from './model.ts'

/** `isHealthy` is false while the disk has a fault. */
export type Context = {
  readonly f: Fixture
  readonly model: Model
  readonly random: Random
  readonly isHealthy: boolean
}

export const AGENT_COMMANDS = {
  download: (context) => add(context, 0),
  'download half': (context) => add(context, 2),
  'add an existing file': (context) => add(context, 0, true),
  'limit the agent'({ f, model, random }) {
    const up = random.between(1e8, 1e9)
    return model.upLimit.change(up, f.request({ command: 'limit', up }))
  },
  async 'pair a device'({ f, model, random }) {
    const name = `device${random.nextUint32()}`
    const body = JSON.stringify({ name, code: (await f.request({ command: 'pair' })).code })
    const response = await fetch(`http://${HOST}:${f.agent.controlPort}${PAIRING_PATH}`, {
      method: 'POST',
      body,
    })
    if (!response.ok) throw new Error(`impossible: ${await response.text()}`)
    const { token } = (await response.json()) as { token: string }
    model.devices.push({ name, token, isPaired: new Expected(true) })
  },
  async 'revoke a device'({ f, model }) {
    const [oldest] = (await f.request({ command: 'devices' })).devices
    const device = model.devices.find(({ name }) => name === oldest?.name)
    await device?.isPaired.change(false, f.request({ command: 'revoke', device: device.name }))
  },
} satisfies Record<string, (context: Context) => Promise<unknown>>

/** A torrent has no work left when one of these starts. */
export const TORRENT_COMMANDS = {
  pause,
  resume,
  'pause and resume': (context, t) => pause(context, t).then(() => resume(context, t)),
  async 'offer all pieces'({ f }, t) {
    t.withheldBytes = 0
    f.seeder.offerPieces(t)
  },
  async leech({ f, model, isHealthy }, t) {
    if (isHealthy && model.seeds.includes(t)) await f.leech(t)
  },
  limit({ f, random }, t) {
    const up = random.between(1e8, 1e9)
    return t.settings.upLimit.change(up, f.request({ command: 'limit', torrents: [t.infoHash], up }))
  },
  'set the category'({ f, random }, t) {
    const category = random.pick(['films', 'music', null])
    return t.settings.category.change(
      category,
      f.request({ command: 'set-category', torrents: [t.infoHash], category }),
    )
  },
  move({ f, random }, t) {
    const folder = join(f.agent.downloads, `folder${random.nextUint32()}`)
    t.hasFileChanged = true
    return t.settings.folder.change(folder, f.request({ command: 'move', torrent: t.infoHash, folder }))
  },
  verify: ({ f }, t) => f.request({ command: 'verify', torrents: [t.infoHash] }),
  'verify --overwrite': repair,
  'verify --keep-both': ({ f }, t) =>
    f.request({ command: 'verify', torrents: [t.infoHash], keepBoth: true }),
  edit: async (context, t) => edit(context, t),
  async 'verify --overwrite, pause, edit and resume'(context, t) {
    await Promise.all([repair(context, t), pause(context, t)])
    edit(context, t)
    await resume(context, t)
  },
  async 'create a link'({ f }, t) {
    const { url } = await f.request({ command: 'link', torrent: t.infoHash, enabled: true })
    if (!t.links.has(url!)) t.links.set(url!, new Expected(true))
  },
  'revoke the link'({ f, isHealthy }, t) {
    const revoke = () => f.request({ command: 'link', torrent: t.infoHash, enabled: false })
    // A second attempt must not succeed merely because the first has changed the agent's memory.
    return endLinks(t, isHealthy ? revoke() : revoke().catch(revoke))
  },
  async remove(context, t) {
    const path = hasIntactFile(t) ? t.row!.path : null
    await remove(context, t, false)
    // The file is now the user's, even if a rollback brings the torrent back.
    if (path !== null) context.model.userFiles.write(path, Buffer.alloc(0), 0)
  },
  async 'remove --data'(context, t) {
    const { path } = t.row!
    t.hasFileChanged = t.mayAsk = true
    await remove(context, t, true)
    if (t.isOwned && context.isHealthy)
      assert.ok(!fs.existsSync(path!), `remove --data has kept the download ${path}`)
  },
} satisfies Record<string, (context: Context, torrent: Torrent) => Promise<unknown>>

async function add({ f, model }: Context, withheldPieces: number, hasFile = false): Promise<void> {
  const t = newTorrent(f.createTorrent(`t${model.torrents.length}`), f.agent.downloads)
  model.torrents.push(t)
  t.withheldBytes = withheldPieces * PIECE_BYTES
  t.isOwned = !hasFile
  if (hasFile) model.userFiles.create(join(f.agent.downloads, t.name), t.data)
  f.seeder.offerPieces(t, t.data.length / PIECE_BYTES - withheldPieces)
  await t.exists.change(true, f.add(t))
}

function pause({ f }: Context, t: Torrent): Promise<void> {
  return t.settings.isPaused.change(true, f.request({ command: 'pause', torrents: [t.infoHash] }))
}

function resume({ f }: Context, t: Torrent): Promise<void> {
  return t.settings.isPaused.change(false, f.request({ command: 'resume', torrents: [t.infoHash] }))
}

function repair({ f, model }: Context, t: Torrent): Promise<unknown> {
  if (!hasIntactFile(t)) model.userFiles.allowRepair(t.row!.path!)
  return f.request({ command: 'verify', torrents: [t.infoHash], overwrite: true })
}

/** Edits only complete files, because the agent can miss an edit of a file that it is still downloading. */
function edit({ model, random }: Context, t: Torrent): void {
  if (!hasIntactFile(t)) return
  const text = Buffer.from(`edit ${random.nextUint32()}`)
  model.userFiles.write(t.row!.path!, text, random.below(t.data.length - text.length))
  t.hasFileChanged = t.mayAsk = true
  t.isOwned = false
}

function remove({ f }: Context, t: Torrent, data: boolean): Promise<unknown> {
  return endLinks(t, t.exists.change(false, f.request({ command: 'remove', torrents: [t.infoHash], data })))
}

function endLinks({ links }: Torrent, command: Promise<unknown>): Promise<unknown> {
  return Promise.all([command, ...links.values().map((isValid) => isValid.change(false, command))])
}
