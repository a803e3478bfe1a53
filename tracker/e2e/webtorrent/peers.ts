// WebTorrent peers with a common interface, running in this process or in a Chromium page. Every peer source
// except trackers is disabled, and no STUN servers are used.

import { createHash } from 'node:crypto'
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { Browser } from './browser.ts'

export type WebTorrentPeer = {
  readonly name: string
  /** Seeds a file generated from `salt`, and resolves to its info hash. */
  seed(salt: number, announce: readonly string[]): Promise<string>
  /** Downloads the torrent and resolves to the file's SHA-256. */
  load(infoHash: string, announce: readonly string[]): Promise<string>
  close(): Promise<void>
}

const FILE_BYTES = 300_000

function generateFileBytes(salt: number): Uint8Array<ArrayBuffer> {
  return Uint8Array.from({ length: FILE_BYTES }, (_, i) => (i * salt) ^ (i >>> 8))
}

export function sha256Of(salt: number): string {
  return createHash('sha256').update(generateFileBytes(salt)).digest('hex')
}

const TRACKER_ONLY_OPTIONS = {
  dht: false,
  lsd: false,
  utPex: false,
  utp: false,
  natUpnp: false,
  natPmp: false,
}
const CLIENT_OPTIONS = { ...TRACKER_ONLY_OPTIONS, tracker: { rtcConfig: { iceServers: [] } } }

/** The subset of the `webtorrent` API that is used here. The package ships no types. */
type Torrent = {
  readonly infoHash: string
  readonly files: readonly { arrayBuffer(): Promise<ArrayBuffer> }[]
  on(event: 'done', then: () => void): void
}
type Client = {
  seed(file: Uint8Array, options: object, then: (torrent: Torrent) => void): void
  add(infoHash: string, options: object, then: (torrent: Torrent) => void): void
  on(event: 'error', then: (error: Error) => void): void
  destroy(then: () => void): void
}

/** Starts a peer in this process. `packages` is the directory that contains node_modules. */
export async function startNodePeer(packages: string, folder: string): Promise<WebTorrentPeer> {
  const file = join(packages, 'node_modules', 'webtorrent', 'index.js')
  const { default: WebTorrent } = (await import(pathToFileURL(file).href)) as {
    default: new (options: object) => Client
  }
  const client = new WebTorrent(CLIENT_OPTIONS)
  client.on('error', (error) => process.stderr.write(`webtorrent: ${error.message}\n`))
  const path = mkdtempSync(join(folder, 'node-'))
  return {
    name: 'Node',
    seed: (salt, announce) =>
      new Promise((resolve) => {
        const bytes = Object.assign(Buffer.from(generateFileBytes(salt)), { name: `file-${salt}` })
        client.seed(bytes, { announce, path }, ({ infoHash }) => resolve(infoHash))
      }),
    load: (infoHash, announce) =>
      new Promise((resolve, reject) => {
        client.add(infoHash, { announce, path }, (torrent) =>
          torrent.on('done', () => {
            const read = torrent.files[0]!.arrayBuffer()
            read.then(
              (bytes) => resolve(createHash('sha256').update(Buffer.from(bytes)).digest('hex')),
              reject,
            )
          }),
        )
      }),
    close: () => new Promise((resolve) => client.destroy(resolve)),
  }
}

/** The script of a page. It is a string because this project is compiled without DOM types. */
const PAGE_SCRIPT = `import WebTorrent from 'webtorrent'
const client = new WebTorrent(${JSON.stringify(CLIENT_OPTIONS)})
client.on('error', (error) => console.error(error.message))
window.seed = (salt, announce) => new Promise((resolve) => {
  const bytes = Uint8Array.from({ length: ${FILE_BYTES} }, (_, i) => (i * salt) ^ (i >>> 8))
  client.seed(new File([bytes], 'file-' + salt), { announce }, (torrent) => resolve(torrent.infoHash))
})
window.load = (infoHash, announce) => new Promise((resolve, reject) => {
  client.add(infoHash, { announce }, (torrent) => torrent.on('done', async () => {
    const bytes = await (await torrent.files[0].blob()).arrayBuffer()
    const hash = await crypto.subtle.digest('SHA-256', bytes)
    resolve([...new Uint8Array(hash)].map((byte) => byte.toString(16).padStart(2, '0')).join(''))
  }))
})`

/** Starts a peer in a new page. */
export async function openBrowserPeer(browser: Browser, name: string): Promise<WebTorrentPeer> {
  const page = await browser.open(name, PAGE_SCRIPT)
  const call = (what: string, ...given: unknown[]): Promise<string> =>
    page.evaluate(`window.${what}(...${JSON.stringify(given)})`)
  return {
    name,
    seed: (salt, announce) => call('seed', salt, announce),
    load: (infoHash, announce) => call('load', infoHash, announce),
    close: () => page.close(),
  }
}
