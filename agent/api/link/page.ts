// The download page of a short link. It has no scripts, and loads only the share's own files.

import { formatCount, formatSize } from '@skep/wire/format.ts'
import { mediaTypeOf } from '../control/media.ts'

/** `offset` is the total size of the files before this one. */
export type SharedFile = Readonly<{ path: string; size: number; offset: number }>

const FILES_PER_PAGE = 200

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
li.video { grid-column: span 2; align-content: start } video { aspect-ratio: 16 / 9 }
small::before { content: "\\2193\\a0" / ""; color: var(--accent) }
li:only-child { grid-column: 1 / -1 } li:only-child img { aspect-ratio: auto; object-fit: contain }
img, video { display: block; width: 100%; max-height: 26rem; background: var(--sunken) }
img { aspect-ratio: 4 / 3; object-fit: cover }
a[download] { text-decoration: none }
li > a[download] { display: flex; justify-content: space-between; align-items: baseline; gap: 0 1rem;
  padding: 0.65rem 0.9rem }
li.image > a[download] { flex-direction: column } li > a[download]:hover bdi { text-decoration: underline }
small { flex: none } footer { margin-top: 1.5rem }`

/** Returns HTML that lists the files from number `from` on. `base` is the path of the short link. */
export function renderPage(
  base: string,
  name: string,
  files: readonly SharedFile[],
  sizeBytes: number,
  magnet: string,
  from: number,
): string {
  const next = from + FILES_PER_PAGE
  const urlOf = (file: number) =>
    `${base}/${file}/${encodeURIComponent(files[file]!.path.split('/').pop()!.toWellFormed())}`
  const items = files.slice(from, next).map(({ path, size }, i) => {
    const url = urlOf(from + i)
    const kind = mediaTypeOf(path)?.split('/')[0] ?? 'file'
    const preview = {
      image: `<a href="${url}?preview"><img src="${url}?preview" loading="lazy" alt="View ${escapeHtml(path)}"></a>`,
      video: `<video src="${url}?preview#t=0.001" controls preload="metadata"></video>`,
    }[kind]
    return `<li class="${kind}">${preview ?? ''}<a href="${url}" download><bdi>${escapeHtml(path)}</bdi> <small>${formatSize(size)}</small></a></li>`
  })
  const [all, label] = files.length === 1 ? [urlOf(0), 'Download'] : [`${base}/zip`, 'Download all as ZIP']
  return `<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<title>${escapeHtml(name)} · Skep</title><link rel="icon" href="data:,"><style>${STYLE}</style>
<header>Skep</header>
<main><h1><bdi>${escapeHtml(name)}</bdi></h1>
<p>${formatCount(files.length, 'file')} · ${formatSize(sizeBytes)}</p>
<a class="button primary" href="${all}" download>${label}</a>
<ul>${items.join('\n')}</ul>
${next < files.length ? `<a class="button" href="${base}?from=${next}">More files</a>` : ''}</main>
<footer><p>The files come directly from the sender, without encryption. <code>skep download</code> takes the address
of this page, and verifies and resumes the transfer.</p>
<p>Other BitTorrent clients take the <a href="${escapeHtml(magnet)}">magnet link</a>. They may announce it to
other people, who can then download the files too.</p></footer></html>`
}

function escapeHtml(text: string): string {
  return text.replaceAll('&', '&amp;').replace(/[<>"]/g, (character) => `&#${character.charCodeAt(0)};`)
}
