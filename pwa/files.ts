// The built page as answers to GET: read once, compressed once, with the headers that keep strangers' scripts
// out of it. Its parts have other addresses in each version, so that a page that is open while the server is
// renewed never gets a part of the newer one. For servers of Node.js. Refuses: to lead to any other file.

import { createHash } from 'node:crypto'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { extname, join } from 'node:path'
import { gzipSync } from 'node:zlib'

const TYPES: { readonly [extension: string]: string } = {
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.svg': 'image/svg+xml',
  '.png': 'image/png',
  '.webmanifest': 'application/manifest+json',
}

/** Nothing but what is served beside it, no inline script, and one worker (offline.ts). */
const POLICY = [
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; font-src 'self'; media-src 'self' blob:",
  "connect-src 'self'; manifest-src 'self'; worker-src 'self'; base-uri 'none'; form-action 'self'",
  "frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types sw",
].join('; ')

export type PageAnswer = {
  readonly code: 200 | 304
  readonly headers: Readonly<Record<string, string>>
  readonly body: Buffer
}

type File = {
  readonly headers: Readonly<Record<string, string>>
  readonly plain: Buffer
  readonly gzip: Buffer
}

const NOTHING = Buffer.alloc(0)
/** Where the parts lie, as the build names them. */
const PARTS = 'assets/'
/** What names parts. */
const NAMING = /\.(html|js)$/
const MISSING = 'The web UI is not built. Run "npm --prefix pwa ci && npm --prefix pwa run build".\n'

export class PageFiles {
  private readonly files = new Map<string, File>()

  constructor(folder = join(import.meta.dirname, 'built')) {
    const found = builtIn(folder)
    const all = createHash('sha256')
    for (const content of found.values()) all.update(content)
    const version = all.digest('hex').slice(0, 12)
    for (const [name, content] of found) {
      const parts = `${PARTS}${version}/`
      const plain = NAMING.test(name) ? Buffer.from(String(content).replaceAll(PARTS, parts)) : content
      const file = { headers: headersOf(name, plain), plain, gzip: gzipSync(plain, { level: 9 }) }
      this.files.set(`/${name.replace(PARTS, parts)}`, file)
      if (name === 'index.html') this.files.set('/', file)
    }
  }

  /** `path`: without a query. Null: there is no such file. */
  answer(path: string, asked: { readonly encoding: string; readonly etag: string }): PageAnswer | null {
    const file = this.files.get(path)
    if (file === undefined) return null
    if (asked.etag === file.headers.etag) return { code: 304, headers: file.headers, body: NOTHING }
    if (!/\bgzip\b/.test(asked.encoding)) return { code: 200, headers: file.headers, body: file.plain }
    return { code: 200, headers: { ...file.headers, 'content-encoding': 'gzip' }, body: file.gzip }
  }
}

/** By name, in one order everywhere. Where nothing was built, a page that says so. */
function builtIn(folder: string): Map<string, Buffer> {
  if (!existsSync(folder)) return new Map([['index.html', Buffer.from(MISSING)]])
  const names = readdirSync(folder, { recursive: true, encoding: 'utf8' }).filter(
    (name) => extname(name) in TYPES,
  )
  return new Map(names.sort().map((name) => [name.replaceAll('\\', '/'), readFileSync(join(folder, name))]))
}

function headersOf(name: string, content: Buffer): Record<string, string> {
  return {
    'content-type': TYPES[extname(name)]!,
    etag: `"${createHash('sha256').update(content).digest('base64url').slice(0, 22)}"`,
    'cache-control': name.startsWith(PARTS) ? 'max-age=31536000, immutable' : 'no-cache',
    vary: 'accept-encoding',
    'referrer-policy': 'no-referrer',
    ...(name.endsWith('.html') ? { 'content-security-policy': POLICY } : {}),
  }
}
