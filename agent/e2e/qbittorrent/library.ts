// The torrents of one server in a comparison, and the seeder that they download from.

import { existsSync, readdirSync } from 'node:fs'
import { join, relative } from 'node:path'
import { Seeder, type TestTorrent } from '../../test/fixtures/seeder.ts'
import { type ComparisonOptions, compareWithQbittorrent, type Observe, pick } from './compare.ts'
import { type ApiServer, type Fields, type Json, TIMEOUT_MS } from './servers.ts'

/** Like `compareWithQbittorrent`. The last observation is the list of files in the download directory. */
export function compareLibraries(
  folder: string,
  scenario: (library: Library, home: string) => Promise<void>,
  options: ComparisonOptions = {},
): Promise<string> {
  return compareWithQbittorrent(
    folder,
    async (server, observe, home) => {
      const library = new Library(server, await Seeder.open(), observe)
      try {
        await server.logIn()
        await scenario(library, home)
        observe('files on disk', library.listFiles())
      } finally {
        library.seeder.close()
      }
    },
    options,
  )
}

export class Library {
  readonly server: ApiServer
  readonly seeder: Seeder
  readonly observe: Observe

  constructor(server: ApiServer, seeder: Seeder, observe: Observe) {
    this.server = server
    this.seeder = seeder
    this.observe = observe
  }

  async download({ infoHash }: TestTorrent): Promise<void> {
    await this.server.waitForRow(infoHash, 'the download starts', ({ state }) => state === 'stalledDL')
    await this.server.send('torrents/addPeers', { hashes: infoHash, peers: this.seeder.address })
  }

  async add(torrent: TestTorrent, fields: Fields): Promise<void> {
    this.seeder.offerPieces(torrent)
    await this.server.add([torrent.torrentFileBytes], fields)
  }

  /** Records a torrent's paths once it seeds, all reported files exist, and its paths contain `expected`. */
  async observePaths(step: string, { infoHash }: TestTorrent, expected = ''): Promise<void> {
    const { server } = this
    const paths = await server.program.until(step, TIMEOUT_MS, async () => {
      // A rename can end between the two requests, so the row must not be older than the list of files.
      const files = (await server.getJson<Json[]>(`torrents/files?hash=${infoHash}`)).map(({ name }) => name)
      const [row] = await server.getJson<Json[]>(`torrents/info?hashes=${infoHash}`)
      const paths = files.map((name) => `${row!.save_path}/${name}`)
      return (
        row!.state === 'stalledUP' &&
        [...paths, String(row!.content_path)].every(existsSync) &&
        paths.join().includes(expected) && {
          ...pick(row!, ['save_path', 'content_path', 'category', 'auto_tmm']),
          files,
        }
      )
    })
    this.observe(step, paths)
  }

  /** Returns the files below the download directory. */
  listFiles(): string[] {
    const { downloads } = this.server
    return readdirSync(downloads, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map(({ parentPath, name }) => relative(downloads, join(parentPath, name)))
      .sort()
  }

  /** Waits until no file's path starts with `prefix`. qBittorrent deletes files after it has responded. */
  async waitUntilDeleted(prefix: string): Promise<void> {
    await this.server.program.until(
      `${prefix} is deleted`,
      TIMEOUT_MS,
      () => !this.listFiles().some((path) => path.startsWith(prefix)),
    )
  }

  async send(step: string, path: string, fields: Fields): Promise<void> {
    this.observe(`${step}: status`, (await this.server.send(path, fields))[0])
  }
}
