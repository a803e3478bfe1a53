// Drives qBittorrent and Transmission through their own APIs, so that they write real profiles.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { freePort } from '@skep/testing/harness/ports.ts'
import { type Program, startProgram } from '@skep/testing/harness/processes.ts'
import { type ApiServer, type Fields, startQbittorrent } from '../qbittorrent/servers.ts'
import { TIMEOUT_MS, type Torrent, writeFile } from './library.ts'

export type OtherClient = {
  readonly program: Program
  readonly profile: string
  readonly peerPort: number
  /** What the client appends to the name of an incomplete file. */
  readonly suffix: string
  /** Adds a torrent and waits until the client has checked its files. */
  add(torrent: Torrent, folder: string): Promise<void>
  addPaused(source: Torrent | string, folder: string): Promise<void>
  /** Renames a.bin to new.bin, and sets a label, a tracker, a ratio and a limit. */
  customize(torrent: Torrent, tracker: string): Promise<void>
  skipSecondFile(torrent: Torrent): Promise<void>
  uploadedBytes(torrent: Torrent): Promise<number>
}

/** Waits until qBittorrent's list of a torrent's files, as JSON, contains `text`. */
export function waitForFileList(api: ApiServer, hash: string, text: string): Promise<true> {
  return api.program.until(
    `the file list has ${text}`,
    TIMEOUT_MS,
    async () => (await api.send(`torrents/files?hash=${hash}`))[1].includes(text) || undefined,
  )
}

export async function openQbittorrent(
  home: string,
  settings = '',
): Promise<OtherClient & { api: ApiServer }> {
  const common = 'Session\\AddExtensionToIncompleteFiles=true\nSession\\MaxActiveCheckingTorrents=1000'
  const api = await startQbittorrent(home, `${common}\n${settings}`)
  await api.logIn()
  const call = async (path: string, fields: Fields): Promise<void> =>
    assert.equal((await api.send(`torrents/${path}`, fields))[0], 200, path)
  return {
    api,
    program: api.program,
    profile: join(home, 'qBittorrent'),
    peerPort: api.peerPort,
    suffix: '.!qB',
    async add({ bytes, hash, name }, savepath) {
      await api.add([bytes], { savepath })
      await api.waitForRow(
        hash,
        `${name} is checked`,
        ({ state, progress }) => /^stalled/.test(String(state)) && Number(progress) > 0,
      )
    },
    async addPaused(source, savepath) {
      if (typeof source === 'string') await call('add', { urls: source, savepath, paused: true })
      else await api.add([source.bytes], { savepath, paused: true })
      await api.waitForRow(
        typeof source === 'string' ? source.slice(20, 60) : source.hash,
        'it is added',
        () => true,
      )
    },
    async customize({ hash, name }, urls) {
      await call('renameFile', { hash, oldPath: `${name}/a.bin`, newPath: `${name}/new.bin` })
      await call('addTrackers', { hash, urls })
      await call('addTags', { hashes: hash, tags: 'keep' })
      await call('createCategory', { category: 'tv', savePath: join(home, '../files/tv') })
      await call('setCategory', { hashes: hash, category: 'tv' })
      await call('setShareLimits', { hashes: hash, ratioLimit: 2.5, seedingTimeLimit: -2 })
      await call('setUploadLimit', { hashes: hash, limit: 2_048_000 })
      await waitForFileList(api, hash, 'new.bin')
    },
    async skipSecondFile({ hash }) {
      await call('filePrio', { hash, id: 1, priority: 0 })
      await waitForFileList(api, hash, '"priority":0')
    },
    uploadedBytes: async ({ hash }) =>
      Number(
        (await api.waitForRow(hash, 'it has uploaded', ({ uploaded }) => Number(uploaded) > 0)).uploaded,
      ),
  }
}

export async function openTransmission(home: string): Promise<OtherClient> {
  const [apiPort, peerPort] = [await freePort(), await freePort()]
  const profile = join(home, 'config')
  const disabled = ['dht', 'pex', 'lpd', 'utp', 'port-forwarding', 'download-queue'].map((name) => [
    `${name}-enabled`,
    false,
  ])
  const addresses = {
    'bind-address-ipv4': '127.0.0.1',
    'bind-address-ipv6': '::1',
    'rpc-bind-address': '127.0.0.1',
  }
  const settings = {
    ...Object.fromEntries(disabled),
    ...addresses,
    'peer-port': peerPort,
    'rpc-port': apiPort,
    'speed-limit-up-enabled': false,
  }
  writeFile(join(profile, 'settings.json'), JSON.stringify(settings))
  const program = startProgram(['transmission-daemon', '--foreground', '--config-dir', profile], {
    log: join(home, 'log'),
  })
  let sessionId = ''
  const call = async (method: string, args: object): Promise<{ torrents: Record<string, number>[] }> => {
    const response = await fetch(`http://127.0.0.1:${apiPort}/transmission/rpc`, {
      method: 'POST',
      body: JSON.stringify({ method, arguments: args }),
      headers: { 'x-transmission-session-id': sessionId },
    })
    sessionId = response.headers.get('x-transmission-session-id') ?? sessionId
    if (response.status === 409) return await call(method, args)
    const reply = (await response.json()) as { result: string; arguments: never }
    assert.equal(reply.result, 'success', method)
    return reply.arguments
  }
  const waitForPositive = (hash: string, field: string): Promise<number> =>
    program.until(`${field} is positive`, TIMEOUT_MS, async () => {
      const [row] = (await call('torrent-get', { ids: [hash], fields: [field, 'status'] })).torrents
      // The statuses 4 and 6 mean downloading and seeding.
      return ([4, 6].includes(row!.status!) && row![field]) || undefined
    })
  await program.until('Transmission responds', TIMEOUT_MS, () =>
    call('session-get', {}).catch(() => undefined),
  )
  return {
    program,
    profile,
    peerPort,
    suffix: '.part',
    async add({ bytes, hash }, folder) {
      await call('torrent-add', { metainfo: bytes.toBase64(), 'download-dir': folder })
      await waitForPositive(hash, 'haveValid')
    },
    async addPaused(source, folder) {
      const what = typeof source === 'string' ? { filename: source } : { metainfo: source.bytes.toBase64() }
      await call('torrent-add', { ...what, 'download-dir': folder, paused: true })
    },
    async customize({ hash, name }, tracker) {
      await call('torrent-rename-path', { ids: [hash], path: `${name}/a.bin`, name: 'new.bin' })
      const limits = { seedRatioMode: 1, seedRatioLimit: 2.5, uploadLimited: true, uploadLimit: 2048 }
      await call('torrent-set', { ids: [hash], labels: ['keep'], trackerAdd: [tracker], ...limits })
    },
    skipSecondFile: async ({ hash }) =>
      void (await call('torrent-set', { ids: [hash], 'files-unwanted': [1] })),
    uploadedBytes: ({ hash }) => waitForPositive(hash, 'uploadedEver'),
  }
}
