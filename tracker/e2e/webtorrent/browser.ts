// Launches Chromium, and serves its pages: the installed libraries as ES modules, and an HLS stream.

import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { openBrowser, type Page } from '@skep/testing/harness/playwright.ts'

export type Browser = {
  /** Opens a page in a new profile, and waits until `script` has run. It can import the libraries by name. */
  open(name: string, script: string): Promise<Page>
  close(): Promise<void>
}

/** The builds that the libraries publish for browsers, below node_modules. */
const IMPORTS = {
  '@trystero-p2p/core': '/@trystero-p2p/core/dist/index.mjs',
  '@trystero-p2p/torrent': '/@trystero-p2p/torrent/dist/index.mjs',
  'hls.js': '/hls.js/dist/hls.light.min.mjs',
  'p2p-media-loader-core': '/p2p-media-loader-core/dist/p2p-media-loader-core-hls.es.min.js',
  'p2p-media-loader-core/hls': '/p2p-media-loader-core/dist/p2p-media-loader-core-hls.es.min.js',
  'p2p-media-loader-hlsjs': '/p2p-media-loader-hlsjs/dist/p2p-media-loader-hlsjs.es.min.js',
  p2pt: '/p2pt/dist/p2pt.js',
  webtorrent: '/webtorrent/dist/webtorrent.min.js',
}
const PAGE_HTML = `<!doctype html><meta charset="utf-8"><title>Peer</title>
<script type="importmap">${JSON.stringify({ imports: IMPORTS })}</script><video></video>`

/** 10 s of silence: MP3 frames of 24 ms, at 32 kbit/s and 48 kHz. */
const SEGMENT = Buffer.alloc(417 * 96, 'fffb14c4'.padEnd(2 * 96, '0'), 'hex')
/** Connected players fetch and share segments as fast as they can. Slow ones leave some for a second link. */
const SEGMENT_DELAY_MS = 1000
const PLAYLIST = [
  '#EXTM3U',
  '#EXT-X-TARGETDURATION:10',
  ...Array.from({ length: 250 }, (_, i) => `#EXTINF:10.008,\n${i}.mp3`),
  '#EXT-X-ENDLIST',
].join('\n')

/** `packages` is the directory that contains node_modules. */
export async function launchBrowser(packages: string): Promise<Browser> {
  const modules = join(packages, 'node_modules')
  const server = createServer(({ url = '' }, response) => {
    const [type, body] = contentOf(url, modules)
    setTimeout(
      () => response.setHeader('content-type', type).end(body),
      body === SEGMENT ? SEGMENT_DELAY_MS : 0,
    )
  })
  await new Promise<void>((done) => server.listen(0, '127.0.0.1', done))
  const browser = await openBrowser()
  return {
    async open(name, script) {
      const page = await browser.newPage()
      page.on('console', (message) => process.stderr.write(`${name}: ${message.text()}\n`))
      page.on('pageerror', (error) => process.stderr.write(`${name}: ${error.message}\n`))
      await page.goto(`http://127.0.0.1:${(server.address() as AddressInfo).port}/`)
      await page.addScriptTag({ type: 'module', content: `${script}\nwindow.isReady = true` })
      await page.waitForFunction('window.isReady')
      return page
    },
    async close() {
      await browser.close()
      server.close()
    },
  }
}

function contentOf(path: string, modules: string): [type: string, body: string | Buffer] {
  if (/\.m?js$/.test(path)) return ['text/javascript', readFileSync(join(modules, path))]
  if (path.endsWith('.m3u8')) return ['application/vnd.apple.mpegurl', PLAYLIST]
  return path.endsWith('.mp3') ? ['audio/mpeg', SEGMENT] : ['text/html', PAGE_HTML]
}
