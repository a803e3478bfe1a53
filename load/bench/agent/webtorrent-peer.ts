// Runs a WebTorrent peer for benchmarks, with plain TCP and trackers only. The package is loaded from the
// tool cache, so its types are declared here.
//
// Usage: webtorrent-peer.ts FOLDER PORT seed|leech TORRENT...

import { join } from 'node:path'
import { pathToFileURL } from 'node:url'

type Client = {
  add(torrent: string, options: object): void
  on(event: 'error', then: (error: Error) => void): void
}

const [folder = '', port = '', role = '', ...torrents] = process.argv.slice(2)
const webTorrentModulePath = join(process.env.WEBTORRENT ?? '', 'node_modules', 'webtorrent', 'index.js')
const { default: WebTorrent } = (await import(pathToFileURL(webTorrentModulePath).href)) as {
  default: new (options: object) => Client
}
const trackerOnlyOptions = { dht: false, lsd: false, utPex: false, utp: false, natUpnp: false, natPmp: false }
const client = new WebTorrent({
  ...trackerOnlyOptions,
  torrentPort: Number(port),
  maxConns: 400,
  tracker: { wrtc: false },
})
client.on('error', (error) => process.stderr.write(`${error.message}\n`))
for (const torrent of torrents) client.add(torrent, { path: folder, skipVerify: role === 'seed' })
process.on('SIGTERM', () => process.exit(0))
