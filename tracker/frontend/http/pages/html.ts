// Renders the start page and the statistics page as self-contained, responsive HTML with all values escaped.
// The pages have no scripts and never contain info_hashes.

import { createHash } from 'node:crypto'
import type { ProbeResult } from '@skep/runtime/probe-server.ts'

/** The JSON value of /stats: named values, some of them in groups. */
export type Stats = { readonly [name: string]: unknown }

const STYLE = `
:root { color-scheme: light dark; --soft: color-mix(in srgb, currentcolor 9%, transparent);
  --line: color-mix(in srgb, currentcolor 18%, transparent) }
* { box-sizing: border-box }
body { font: 1rem/1.5 system-ui, sans-serif; max-width: 46rem; margin: 0 auto; padding: 1.5rem 1rem 3rem;
  color: light-dark(#211c14, #f2ede3); background: light-dark(#faf8f3, #15130f) }
h1 { margin: 0 0 .25rem; font-size: 1.75rem } h2 { font-size: 1.05rem; margin: 1.75rem 0 .5rem }
p { margin: .5rem 0 } a { color: inherit }
code { display: block; padding: .6rem .8rem; margin: .5rem 0; border-radius: .4rem; overflow-wrap: anywhere;
  background: var(--soft); user-select: all }
.state { display: flex; gap: .6rem; align-items: baseline; padding: .6rem .8rem; border-radius: .4rem;
  background: var(--soft); border-left: .35rem solid #2a8f4f } .state.bad { border-color: #c4511d }
.state b { white-space: nowrap }
dl { display: grid; grid-template-columns: repeat(auto-fill, minmax(9rem, 1fr)); gap: .6rem; margin: 0 }
dl div { display: grid; align-content: space-between; padding: .5rem .7rem; border: 1px solid var(--line);
  border-radius: .4rem; min-width: 0; background: light-dark(#fff, #201d17) }
h2::first-letter { text-transform: uppercase }
dt { font-size: .8rem; opacity: .75 } dd { margin: 0; font-variant-numeric: tabular-nums; overflow-wrap: anywhere }
dd small { display: block; opacity: .75 } li { overflow-wrap: anywhere } nav { margin-top: 1.75rem } nav a { margin-right: 1rem }
`
const STYLE_HASH = createHash('sha256').update(STYLE).digest('base64')

/** Content-Security-Policy of the pages. It allows only the inline style. */
export const CONTENT_SECURITY_POLICY = `default-src 'none'; style-src 'sha256-${STYLE_HASH}'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'`

function escapeHtml(value: string): string {
  return value.replace(/[&<>"']/g, (c) => `&#${c.charCodeAt(0)};`)
}

function page(title: string, body: string): string {
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>${escapeHtml(title)}</title>
<style>${STYLE}</style>
<main>
${body}
</main>
</html>
`
}

/** Renders the banner. It is green only if this replica is ready and the whole deployment is healthy. */
function readinessHtml(
  { ok, reason, note = '' }: ProbeResult,
  { health, healthSummary = '' }: Stats,
): string {
  const title = !ok ? 'Not ready' : health === 'healthy' ? 'Ready' : 'Not healthy'
  const text = title === 'Not healthy' ? String(healthSummary) : ok ? note : reason
  return `<p class="state${title === 'Ready' ? '' : ' bad'}"><b>${title}</b><span>${escapeHtml(text)}</span></p>`
}

/**
 * Returns the announce URLs for a request's Host header, which is replaced by localhost if it is not a valid
 * host. If `secure` is true, the URLs use https and wss.
 */
export function announceUrls(host: string, udpPort: number, secure: boolean): readonly string[] {
  const safe = /^[A-Za-z0-9.:[\]_-]{1,255}$/.test(host) ? host : 'localhost'
  const name = safe.replace(/:\d+$/, '')
  const udp = udpPort > 0 ? [`udp://${name}:${udpPort}/announce`] : []
  const s = secure ? 's' : ''
  return [...udp, `http${s}://${safe}/announce`, `ws${s}://${safe}/announce`]
}

function announceUrlsHtml(urls: readonly string[]): string {
  const note = urls.at(-1)?.startsWith('ws') ? ' The last one is for WebTorrent clients.' : ''
  return `<p>Add each URL to your torrent as a separate tier.${note}</p>
${urls.map((url) => `<code>${escapeHtml(url)}</code>`).join('\n')}`
}

/**
 * Notice that replaces the announce URLs when passkeys are required, because URLs without one would not work.
 */
const PRIVATE_TRACKER_NOTICE = `<p>This tracker is private: each user has personal announce URLs. Contact its administrator to get yours.</p>`

/** Renders the start page. Statistics that are missing from `stats` are left out. */
export function startPage(
  urls: readonly string[],
  version: string,
  ready: ProbeResult,
  stats: Stats,
): string {
  const statKeys = [
    'responsesPerSecond',
    'peers',
    'seeders',
    'leechers',
    'torrents',
    'name',
    'id',
    'role',
    'leader',
    'members',
  ]
  const rows = [...statKeys, 'intervalSeconds', 'uptimeSeconds'].filter((key) => key in stats)
  return page(
    'Skep: a BitTorrent tracker',
    `<h1>Skep</h1>
<p>This is a BitTorrent tracker. It helps peers find each other and hosts no files.</p>
${readinessHtml(ready, stats)}
<h2>Announce URLs</h2>
${stats.passkeys === 'required' ? PRIVATE_TRACKER_NOTICE : announceUrlsHtml(urls)}
${rows.length === 0 ? '' : `<h2>Current activity</h2>\n${statisticsListHtml(rows.map((key) => [key, stats[key]]))}`}
${footerHtml(version)}`,
  )
}

const STATS_GROUP_TITLES: { readonly [group: string]: string } = {
  capacity: 'Swarm table capacity',
  log: 'Log',
  events: 'Swarm table events since bootstrap',
  udp: 'UDP since startup',
  http: 'HTTP since startup',
  webSocket: 'WebSocket since startup',
}

/** Renders the statistics page. It lists every value in `stats`, so a new statistic needs no change here. */
export function statsPage(version: string, ready: ProbeResult, stats: Stats): string {
  const plain: [string, unknown][] = []
  const groups: string[] = []
  for (const [key, value] of Object.entries(stats)) {
    if (key === 'warnings' || key === 'healthSummary') continue
    if (typeof value !== 'object' || value === null) plain.push([key, value])
    else if (Object.keys(value).length > 0)
      groups.push(
        `<h2>${escapeHtml(STATS_GROUP_TITLES[key] ?? humanizeKey(key))}</h2>\n${statisticsListHtml(Object.entries(value))}`,
      )
  }
  const { warnings } = stats
  const warningList = Array.isArray(warnings) && warnings.length > 0 ? warnings : []
  return page(
    'Skep: statistics',
    `<h1>Statistics</h1>
${readinessHtml(ready, stats)}
${warningList.length === 0 ? '' : `<h2>Warnings</h2>\n<ul>${warningList.map((w) => `<li>${escapeHtml(String(w))}</li>`).join('')}</ul>`}
<h2>Replica</h2>
${statisticsListHtml(plain)}
${groups.join('\n')}
${footerHtml(version)}`,
  )
}

function footerHtml(version: string): string {
  return `<nav><a href="./">Start</a> <a href="app">Cluster</a> <a href="app#/cluster/swarms">Swarms</a>
<a href="stats">Statistics</a> <a href="metrics">Metrics</a></nav>
<p><small>Skep ${escapeHtml(version)}. /stats is also available as JSON.</small></p>`
}

function statisticsListHtml(rows: readonly (readonly [string, unknown])[]): string {
  return `<dl>\n${rows.map(([key, value]) => `<div><dt>${escapeHtml(statLabel(key))}</dt><dd>${formatValue(key, value)}</dd></div>`).join('\n')}\n</dl>`
}

/** Converts a key to words, for example `responsesPerSecond` to "responses per second". */
function humanizeKey(key: string): string {
  return key.replace(/_/g, ' ').replace(/[a-z0-9][A-Z]/g, (c) => `${c[0]} ${c[1]!.toLowerCase()}`)
}

function statLabel(key: string): string {
  return key === 'id' ? 'ID' : humanizeKey(key.replace(/Seconds$/, '').replace(/Now$/, ' now'))
}

function formatValue(key: string, value: unknown): string {
  if (typeof value === 'boolean') return value ? 'yes' : 'no'
  if (typeof value === 'object' && value !== null)
    return (
      Object.entries(value)
        .filter(([, part]) => part !== 0)
        .map(([name, part]) => `<small>${formatValue(name, part)} ${escapeHtml(humanizeKey(name))}</small>`)
        .join('') || '0'
    )
  if (typeof value !== 'number') return escapeHtml(String(value))
  if (/Seconds$/.test(key)) return formatDuration(value)
  if (/bytes/i.test(key) && value >= 1024) return `${formatBinarySize(value)}`
  return value.toLocaleString('en')
}

function formatDuration(seconds: number): string {
  const parts: [number, string][] = [
    [Math.floor(seconds / 86_400), 'd'],
    [Math.floor(seconds / 3600) % 24, 'h'],
    [Math.floor(seconds / 60) % 60, 'min'],
    [Math.floor(seconds) % 60, 's'],
  ]
  const first = parts.findIndex(([n]) => n > 0)
  if (first < 0) return '0 s'
  const two = parts.slice(first, first + 2).filter(([n]) => n > 0)
  return two.map(([n, unit]) => `${n} ${unit}`).join(' ')
}

function formatBinarySize(bytes: number): string {
  const power = Math.min(4, Math.floor(Math.log2(bytes) / 10))
  return `${(bytes / 1024 ** power).toFixed(1)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`
}
