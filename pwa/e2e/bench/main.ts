// Web UI benchmark in Chromium, with 5,000 torrents of which 200 change per second. It prints script and
// layout time per frame and task durations from a trace. It then replays an hour of patches at full speed and
// prints the heap size before and after.

import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { type CDPSession, chromium, type Page } from '@playwright/test'
import { median } from '@skep/load/stats/statistics.ts'
import type { MessageFromAgent, Patch, TorrentRow } from '@skep/wire/agent/control.ts'
import { CONTROL_PATH, PROTOCOL } from '@skep/wire/agent/control-socket.ts'
import { type WebSocket, WebSocketServer } from 'ws'
import { WebUiFiles } from '../../files.ts'
import { launchOptions, PHONE } from '../support/testbed.ts'
import { extractTaskTimings, type TaskTiming } from './trace.ts'

const TORRENT_COUNT = 5000
const TORRENTS_PER_PATCH = 50
const PATCH_INTERVAL_MS = 250
const TRACE_DURATION_MS = 10_000
const PATCHES_PER_HOUR = 14_400
/** Replay pauses while more than this many bytes are buffered for the browser. */
const MAX_BUFFERED_BYTES = 1 << 20
const MB = 1_000_000

const fakeAgentRow = {
  name: 'bench',
  version: '0',
  listenPort: 0,
  downBytesPerSecond: 0,
  upBytesPerSecond: 0,
  downLimit: null,
  upLimit: null,
  alternative: false,
  freeBytes: null,
  dhtNodes: null,
  cluster: false,
  trackers: [],
}

const makeTorrentRow = (i: number): TorrentRow => ({
  infoHash: i.toString(16).padStart(40, '0'),
  name: `Recording ${(i * 7919) % TORRENT_COUNT} of the village choir.flac`,
  state: i % 3 === 0 ? 'seeding' : 'downloading',
  problem: null,
  progress: i % 3 === 0 ? 1 : (i % 97) / 100,
  sizeBytes: 1e9 + i * 1e6,
  downBytesPerSecond: 0,
  upBytesPerSecond: 0,
  downloadedBytes: i * 1e6,
  uploadedBytes: i * 1e5,
  peers: i % 40,
  seeders: 3,
  leechers: 4,
  secondsLeft: null,
  addedAt: 1_700_000_000_000 + i * 60_000,
  completedAt: null,
  private: false,
  sequential: false,
  downLimit: null,
  upLimit: null,
  slowed: false,
  path: null,
  finalFolder: null,
  category: null,
  infoHashV2: null,
  totalBytes: 1000,
  leftBytes: 0,
  connectedSeeds: 0,
  tracker: null,
  queuePosition: null,
  forced: false,
  goal: {},
  goalReached: false,
  seedingSeconds: 0,
  seedingSince: null,
  lastActiveAt: null,
  labels: [],
  folder: '/downloads',
})

/** A fake agent that sends deterministic data. */
class FakeAgentFeed {
  private lastSequenceNumber = 0
  private socket: WebSocket | null = null

  receive(socket: WebSocket, text: string): void {
    const { id, command } = JSON.parse(text) as { id: number; command: string }
    if (command === 'subscribe') {
      this.socket = socket
      this.lastSequenceNumber = 1
      this.send({
        kind: 'state',
        number: 1,
        agent: fakeAgentRow,
        torrents: Array.from({ length: TORRENT_COUNT }, (_, i) => makeTorrentRow(i)),
      })
    }
    socket.send(JSON.stringify({ kind: 'reply', id, result: null }))
  }

  /** Sends one patch. If `name` is given, it renames the newest torrent. */
  sendPatch(name?: string): void {
    const number = ++this.lastSequenceNumber
    const torrents = Array.from({ length: TORRENTS_PER_PATCH }, (_, i) => {
      const { infoHash } = makeTorrentRow((number * TORRENTS_PER_PATCH + i * 97) % TORRENT_COUNT)
      const downBytesPerSecond = (number * 7919 + i * 104_729) % 5_000_000
      return { infoHash, downBytesPerSecond, downloadedBytes: number * 1e6, secondsLeft: number % 4000 }
    })
    const last = name === undefined ? [] : [{ infoHash: makeTorrentRow(TORRENT_COUNT - 1).infoHash, name }]
    const patch: Patch = {
      kind: 'patch',
      number,
      agent: { downBytesPerSecond: number },
      torrents: [...torrents, ...last],
    }
    this.send(patch)
  }

  async replay(patches: number): Promise<void> {
    for (let i = 0; i < patches; i++) {
      this.sendPatch()
      while (this.socket!.bufferedAmount > MAX_BUFFERED_BYTES)
        await new Promise((resolve) => setTimeout(resolve, 5))
    }
  }

  private send(message: MessageFromAgent): void {
    this.socket?.send(JSON.stringify(message))
  }
}

async function traceBrowserTasks(page: Page, session: CDPSession): Promise<TaskTiming[]> {
  const events: object[] = []
  const collect = ({ value }: { value: object[] }): void => void events.push(...value)
  session.on('Tracing.dataCollected', collect)
  const categories = 'toplevel,devtools.timeline,disabled-by-default-devtools.timeline'
  await session.send('Tracing.start', { traceConfig: { includedCategories: categories.split(',') } })
  await page.waitForTimeout(TRACE_DURATION_MS)
  const complete = new Promise((resolve) => session.once('Tracing.tracingComplete', resolve))
  await session.send('Tracing.end')
  await complete
  session.off('Tracing.dataCollected', collect)
  return extractTaskTimings(events)
}

async function heapMegabytes(session: CDPSession): Promise<number> {
  await session.send('HeapProfiler.collectGarbage')
  return (await session.send('Runtime.getHeapUsage')).usedSize / MB
}

const files = new WebUiFiles()
const feed = new FakeAgentFeed()
const server = createServer(({ url }, response) => {
  const file = files.answer(url!.split('?')[0]!, { encoding: 'gzip', etag: '' })
  response.writeHead(file?.code ?? 404, file?.headers).end(file?.body)
})
const sockets = new WebSocketServer({ server, path: CONTROL_PATH, handleProtocols: () => PROTOCOL })
sockets.on('connection', (socket) => {
  socket.on('message', (data) => feed.receive(socket, String(data)))
  socket.send(JSON.stringify({ kind: 'welcome', agent: fakeAgentRow }))
})
await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
const browser = await chromium.launch(launchOptions())
try {
  const page = await (await browser.newContext({ ...PHONE, serviceWorkers: 'block' })).newPage()
  const session = await page.context().newCDPSession(page)
  await page.goto(`http://127.0.0.1:${(server.address() as AddressInfo).port}/#token=bench`)
  await page.getByRole('listitem').first().waitFor()
  const timer = setInterval(() => feed.sendPatch(), PATCH_INTERVAL_MS)
  console.log(
    `${TORRENT_COUNT} torrents, ${(TORRENTS_PER_PATCH * 1000) / PATCH_INTERVAL_MS} changes per second; times in milliseconds`,
  )
  console.log('order      median frame    p99 task    max task')
  for (const order of ['added', 'rate', 'name']) {
    await page.getByRole('combobox').selectOption(order)
    const tasks = await traceBrowserTasks(page, session)
    const frames = tasks.map(({ workMs }) => workMs).filter((ms) => ms > 0.2)
    const lengths = tasks.map(({ ms }) => ms).sort((a, b) => a - b)
    const shown = [median(frames), lengths[Math.floor(lengths.length * 0.99)]!, lengths.at(-1)!]
    console.log(`${order.padEnd(11)}${shown.map((ms) => ms.toFixed(1).padStart(12)).join('')}`)
  }
  clearInterval(timer)
  await page.getByRole('combobox').selectOption('added')
  const before = await heapMegabytes(session)
  const from = performance.now()
  await feed.replay(PATCHES_PER_HOUR)
  feed.sendPatch('Replay finished')
  await page.getByText('Replay finished').waitFor({ timeout: 300_000 })
  const after = await heapMegabytes(session)
  const seconds = ((performance.now() - from) / 1000).toFixed(0)
  console.log(
    `heap: ${before.toFixed(1)} MB, after replaying one hour of patches in ${seconds} s: ${after.toFixed(1)} MB`,
  )
} finally {
  await browser.close()
  sockets.close()
  server.close()
  server.closeAllConnections()
}
