// The download page of a short link. It has no scripts, and loads only the share's own files.

import { posix } from 'node:path'
import { mediaTypeOf } from '@skep/wire/agent/media-types.ts'
import { formatCount, formatSize } from '@skep/wire/format.ts'
import { escapeHtml, escapeName } from '../control/directory.ts'
import type { SharedFile } from './files.ts'

const FILES_PER_PAGE = 200
/** A preview is the original picture, so a page shows only as many as fit into this size. */
const PREVIEW_BYTES_PER_PAGE = 4 * 1024 * 1024
/** A larger preview waits while its visitor downloads, and holds one of the browser's six connections. */
export const SMALL_PREVIEW_BYTES = 128 * 1024
const MAX_LARGE_PREVIEWS = 4

export const FILES_UNAVAILABLE =
  'Some files are missing or have changed at the sender. Download the others, or ask for a new link.'

export const PAGE_HEADERS = {
  'content-type': 'text/html; charset=utf-8',
  'cache-control': 'private, no-store',
  'content-security-policy':
    "default-src 'none'; style-src 'unsafe-inline'; img-src 'self' data:; media-src 'self'; frame-ancestors 'none'",
}

/** The colors are those of pwa/styles/tokens.css. */
const STYLE = `
:root { color-scheme: light dark;
  --background: light-dark(#faf8f3, #15130f); --raised: light-dark(#ffffff, #201d17);
  --sunken: light-dark(#f0ece3, #2b271f); --foreground: light-dark(#211c14, #f2ede3);
  --muted: light-dark(#655c4d, #b5ab99); --border: light-dark(#e6e0d4, #383328);
  --accent: light-dark(#875000, #ffbd45); --brand: #f7ab1e; --on-brand: #241700; }
* { box-sizing: border-box }
body { max-width: 54rem; margin: 0 auto; padding: 0.75rem 1rem 2rem; font: 1rem/1.45 system-ui, sans-serif;
  color: var(--foreground); background: var(--background); overflow-wrap: anywhere }
header { font-size: 1.375rem; font-weight: 700; letter-spacing: -0.02em }
h1 { margin: 1.25rem 0 0; font-size: 1.75rem; line-height: 1.2 }
p { margin: 0.25rem 0 1rem } p, small { color: var(--muted) } small, footer { font-size: 0.8125rem }
a { color: var(--accent) } :focus-visible { outline: 3px solid var(--accent); outline-offset: -3px }
.button, li { border: 1px solid var(--border); border-radius: 0.75rem; background: var(--raised) }
.button { display: inline-block; padding: 0.65rem 1.25rem; color: inherit; text-decoration: none }
.primary { border: 0; background: var(--brand); color: var(--on-brand); font-weight: 600 }
ul { display: grid; grid-template-columns: repeat(auto-fill, minmax(min(10rem, 40vw), 1fr)); gap: 0.5rem;
  margin: 1.5rem 0; padding: 0 }
li { display: grid; grid-column: 1 / -1; overflow: hidden } li.image { grid-column: auto; align-content: start }
video { aspect-ratio: 16 / 9 }
small::before { content: "\\2193\\a0" / ""; color: var(--accent) }
li:only-child { grid-column: 1 / -1 } li:only-child img { aspect-ratio: auto; object-fit: contain }
img, video { display: block; width: 100%; max-height: 26rem; background: var(--sunken) }
img { aspect-ratio: 4 / 3; object-fit: cover }
a[download] { text-decoration: none }
li > a[download] { display: flex; justify-content: space-between; align-items: baseline; gap: 0 1rem;
  padding: 0.65rem 0.9rem }
li.image > a[download] { flex-direction: column } li > a[download]:hover bdi { text-decoration: underline }
li.file { grid-template-columns: 1fr auto }
.view { align-content: center; padding: 0 0.9rem; border-left: 1px solid var(--border) }
.gone { margin: 0.65rem 0.9rem } small { flex: none } footer { margin-top: 1.5rem }`

type Share = {
  /** The URL of the short link, relative to the download page. */
  readonly base: string
  readonly name: string
  readonly files: readonly SharedFile[]
  readonly sizeBytes: number
  readonly magnet: string
  readonly usesHttps?: boolean | undefined
  /** Set if some files cannot be sent. */
  readonly isUnavailable?: ((file: SharedFile) => boolean) | undefined
}

/** Returns HTML that lists the files from number `from` on. */
export function renderPage(share: Share, from: number): string {
  const { base, name, files, sizeBytes, magnet, isUnavailable } = share
  const next = from + FILES_PER_PAGE
  const urlOf = (item: number | string, path: string) => `${base}/${item}/${escapeName(posix.basename(path))}`
  const shown = files.slice(from, next)
  const previews = choosePreviews(shown)
  const items = shown.map((file) => {
    const [url, path, kind] = [urlOf(file.number, file.path), escapeHtml(file.path), kindOf(file)]
    if (isUnavailable?.(file)) return `<li><p class="gone"><bdi>${path}</bdi> is unavailable.</p></li>`
    const download = `<a href="${url}" download><bdi>${path}</bdi> <small>${formatSize(file.size)}</small></a>`
    if (previews.has(file))
      return `<li class="image"><a href="${url}?view"><img src="${url}?preview" loading="lazy" fetchpriority="low" alt="View ${path}"></a>${download}</li>`
    if (kind === 'video' && files.length === 1)
      return `<li><video src="${url}?view" controls preload="none"></video>${download}</li>`
    const verb = kind === 'image' ? 'View' : 'Play'
    const view =
      kind !== undefined ? `<a class="view" href="${url}?view" aria-label="${verb} ${path}">${verb}</a>` : ''
    return `<li class="file">${download}${view}</li>`
  })
  const [all, label] =
    files.length === 1
      ? [urlOf(files[0]!.number, files[0]!.path), 'Download']
      : [urlOf('zip', `${name}.zip`), 'Download all as ZIP']
  const downloadAll = `<a class="button primary" href="${all}" download>${label}</a>`
  return `<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<title>${escapeHtml(name)} · Skep</title><link rel="icon" href="data:,"><style>${STYLE}</style>
<header>Skep</header>
<main><h1><bdi>${escapeHtml(name)}</bdi></h1>
<p>${formatCount(files.length, 'file')} · ${formatSize(sizeBytes)}</p>
${isUnavailable ? `<p>${FILES_UNAVAILABLE}</p>` : downloadAll}
<ul>${items.join('\n')}</ul>
${next < files.length ? `<a class="button" href="${base}?from=${next}">More files</a>` : ''}</main>
<footer><p>The files come directly from the sender${share.usesHttps ? '' : ', without encryption'}.
<code>skep download</code> takes the address of this page, and verifies and resumes the transfer.</p>
<p>Other BitTorrent clients take the <a href="${escapeHtml(magnet)}">magnet link</a>. They may announce it to
other people, who can then download the files too.</p></footer></html>`
}

function kindOf({ path }: SharedFile): string | undefined {
  return mediaTypeOf(path)?.split('/')[0]
}

function choosePreviews(files: readonly SharedFile[]): Set<SharedFile> {
  const chosen = new Set<SharedFile>()
  let [leftBytes, largeCount] = [PREVIEW_BYTES_PER_PAGE, 0]
  for (const file of files) {
    if (kindOf(file) !== 'image' || file.size > leftBytes) continue
    if (file.size > SMALL_PREVIEW_BYTES && ++largeCount > MAX_LARGE_PREVIEWS) continue
    leftBytes -= file.size
    chosen.add(file)
  }
  return chosen
}
