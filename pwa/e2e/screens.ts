// npm run generate -- screenshots: pictures of every screen, on a phone and on a desktop, by day and by
// night, of a real agent that has torrents in all states; into .cache/screens. Refuses: pictures that weigh
// more than a clone should.

import { mkdirSync, mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import type { Page } from 'playwright-core'
import { startCluster } from './cluster.ts'
import { settled } from './heard.ts'
import { type Agent, DESKTOP, PHONE, World } from './world.ts'

/** Budget for all screenshots together, in bytes. */
const MAX_TOTAL_BYTES = 4 << 20
const QUALITY = 82
/** Playwright timeout in milliseconds. */
const TIMEOUT_MS = 120_000
/** Time to collect data for the charts, in milliseconds. */
const PLOTTED_MS = 15_000
const MB = 1_000_000

const { out, only } = parseArgs({
  options: {
    out: { type: 'string', default: resolve(import.meta.dirname, '../../.cache/screens') },
    only: { type: 'string', default: '' },
  },
}).values

/** `[name, megabytes]`, including long and right-to-left names. */
const SEEDED = [
  ['debian-13.2.0-amd64-netinst.iso', 62],
  ['Archive of the village choir, all concerts since 1987, recorded from the gallery.flac', 48],
  ['موسيقى الصحراء.mp3', 9],
  ['Observaciones del cometa.tar', 27],
] as const
const ARRIVING = [
  ['Open Street Map of the Pyrenees.pbf', 96],
  ['Sintel, 4K.mkv', 120],
  ['Lectures on beekeeping.mp4', 74],
] as const

/** Creates a sparse file. */
function file(folder: string, name: string, megabytes: number): string {
  const path = join(folder, name)
  writeFileSync(path, '')
  truncateSync(path, megabytes * MB)
  return path
}

type AgentHandle = Pick<Agent, 'downloads' | 'peers' | 'tell'>

async function publish(agent: AgentHandle, path: string): Promise<string> {
  const output = await agent.tell('publish', path)
  return `${/^magnet:.*$/m.exec(output)![0]}&x.pe=127.0.0.1:${agent.peers}`
}

/** Adds torrents that are seeding, downloading slowly, paused and without peers. */
async function addSampleTorrents(here: AgentHandle, there: AgentHandle): Promise<void> {
  await there.tell('limit', '--up', '900kB')
  for (const [name, megabytes] of SEEDED) await publish(here, file(here.downloads, name, megabytes))
  const photos = join(there.downloads, 'Photographs of the summer')
  mkdirSync(photos)
  for (const month of ['June', 'July', 'August']) file(photos, `${month}.zip`, 21)
  file(photos, 'Walk to the lake.mp4', 34)
  const magnets = [await publish(there, photos)]
  for (const [name, megabytes] of ARRIVING)
    magnets.push(await publish(there, file(there.downloads, name, megabytes)))
  for (const magnet of magnets) await here.tell('add', magnet)
  await here.tell('add', `magnet:?xt=urn:btih:${'5'.repeat(40)}&dn=A%20rare%20recording`)
  await here.tell('limit', '--schedule', '08:00-18:00/mon-fri', '--alternative-down', '500kB')
  await here.tell('pause', 'Observaciones del cometa.tar')
}

/** Generates announce traffic for the cluster. Returns a function that stops it. */
function generateAnnounces(ports: readonly number[], infoHashes: readonly string[]): () => Promise<void> {
  let ended = false
  const come = async (): Promise<void> => {
    for (let i = 0; !ended; i++) {
      const [port, left] = [20_000 + (i % 97), (i % 3) * 5_000_000]
      const hash = infoHashes[(i * i) % infoHashes.length]!
      await fetch(
        `http://127.0.0.1:${ports[i % ports.length]}/announce?info_hash=${hash.replace(/../g, '%$&')}` +
          `&peer_id=-TR4100-${String(port).padStart(12, '0')}&port=${port}&left=${left}&compact=1`,
      ).catch(() => {})
      await sleep(40 + 25 * Math.sin(i / 60))
    }
  }
  const coming = come()
  return async () => {
    ended = true
    await coming
  }
}

/** Routes by screen name. The torrent and swarm routes are completed at run time. */
const SCREENS = {
  transfers: '#/transfers',
  select: '#/transfers/',
  files: 'torrent/files',
  peers: 'torrent/peers',
  trackers: 'torrent/trackers',
  log: 'torrent/log',
  options: 'torrent/options',
  add: '#/add/',
  publish: '#/publish',
  settings: '#/settings',
  cluster: '#/cluster',
  plots: '#/cluster/',
  replica: '#/cluster/replicas/r0',
  swarms: '#/cluster/swarms',
  swarm: '#/cluster/swarms/',
} as const
type Screen = keyof typeof SCREENS

async function open(page: Page, screen: Screen): Promise<void> {
  const [torrent, hash] = [
    await page.evaluate<string>('window.torrent'),
    await page.evaluate<string>('window.swarm'),
  ]
  const address = `${SCREENS[screen].replace('torrent', torrent)}${screen === 'swarm' ? hash : ''}`
  await page.evaluate(`location.hash = ${JSON.stringify(address)}`)
  await settled(page)
  if (screen === 'select') {
    await page.getByRole('button', { name: 'Select torrents' }).click()
    for (const nth of [1, 2, 4]) await page.getByRole('checkbox').nth(nth).click()
    await page.evaluate("document.querySelector('.scrolls').scrollTop = 0")
  }
  if (screen === 'plots') await page.evaluate("document.querySelector('#elections').scrollIntoView()")
  if (screen === 'plots') await sleep(PLOTTED_MS)
  // Wait for the next patches, which bring rates and details.
  await page.waitForTimeout(700)
}

async function picture(page: Page, name: string): Promise<number> {
  const session = await page.context().newCDPSession(page)
  const { data } = await session.send('Page.captureScreenshot', { format: 'webp', quality: QUALITY })
  const bytes = Buffer.from(data, 'base64')
  writeFileSync(join(out, `${name}.webp`), bytes)
  return bytes.length
}

/** Suspends the leader until another is elected, so that the timeline shows an election. */
async function elect(pids: ReadonlyMap<string, number>, page: Page): Promise<void> {
  const status = page.getByRole('status').filter({ hasText: / leads \d/ })
  await status.waitFor()
  const oldLeader = (await status.textContent())!.split(' ')[0]!
  process.kill(pids.get(oldLeader)!, 'SIGSTOP')
  await status.filter({ hasNotText: oldLeader }).waitFor()
  process.kill(pids.get(oldLeader)!, 'SIGCONT')
}

const folder = mkdtempSync(join(tmpdir(), 'skep-'))
const world = new World(folder)
let totalBytes = 0
try {
  mkdirSync(out, { recursive: true })
  const [here, there] = await Promise.all([startCluster(world), world.agent('there')])
  await addSampleTorrents(here, there)
  const rows = JSON.parse(await here.tell('list', '--json')) as { infoHash: string; name: string }[]
  const leave = generateAnnounces(
    [...here.http.values()],
    rows.map(({ infoHash }) => infoHash),
  )
  world.ends.push(leave)
  const first = await world.page(here, DESKTOP)
  first.setDefaultTimeout(TIMEOUT_MS)
  await first.getByRole('link', { name: 'Cluster' }).click()
  await elect(here.pids, first)
  await first.context().close()
  for (const [kind, shape] of [
    ['phone', PHONE],
    ['desktop', DESKTOP],
  ] as const)
    for (const colorScheme of ['light', 'dark'] as const) {
      const page = await world.page(here, shape, { colorScheme, deviceScaleFactor: kind === 'phone' ? 2 : 1 })
      page.setDefaultTimeout(TIMEOUT_MS)
      const torrent = page.getByRole('link', { name: /Photographs/ })
      await torrent.waitFor()
      const [swarm] = rows
      await page.evaluate(`window.torrent = ${JSON.stringify(await torrent.getAttribute('href'))}`)
      await page.evaluate(`window.swarm = ${JSON.stringify(swarm!.infoHash)}`)
      for (const screen of (Object.keys(SCREENS) as Screen[]).filter((each) => each.includes(only))) {
        await open(page, screen)
        totalBytes += await picture(page, `${screen}-${kind}-${colorScheme}`)
        if (screen === 'select') await page.getByRole('button', { name: 'Close' }).click()
      }
      await page.context().close()
    }
} finally {
  await world.end()
  rmSync(folder, { recursive: true, force: true })
}
console.log(`${out}: ${(totalBytes / MB).toFixed(1)} MB`)
process.exitCode = totalBytes <= MAX_TOTAL_BYTES ? 0 : 1
