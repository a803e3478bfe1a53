// Driver for libtorrent's Python binding with many torrents, controlled through the HTTP server in
// libtorrent-client.py.

import { join } from 'node:path'
import type { ClientDriver, ClientInstance } from './driver.ts'
import { LIBTORRENT_DIR_VARIABLE } from './programs.ts'

const callApi = async ({ host, apiPort }: ClientInstance, path: string): Promise<unknown> =>
  (await fetch(`http://${host.address4}:${apiPort}${path}`)).json()

export const libtorrent: ClientDriver = {
  name: 'libtorrent',
  command: ({ host, torrents, content, port, apiPort }) => [
    ...['env', `PYTHONPATH=${process.env[LIBTORRENT_DIR_VARIABLE] ?? ''}`, 'python3', '-u'],
    ...[join(import.meta.dirname, 'libtorrent-client.py'), content, `${host.address4}:${port}`],
    ...[`${host.address4}:${apiPort}`, ...torrents],
  ],
  async announceStatus(instance, hash) {
    const { fails, next, text } = (await callApi(instance, `/told/${hash}`)) as {
      fails: number
      next: number | null
      text: string
    }
    if (next === null) return undefined
    return { failed: fails > 0, nextSeconds: next, text }
  },
  async reannounce(instance, hash) {
    await callApi(instance, `/again/${hash}`)
  },
}
