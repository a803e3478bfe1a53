// Entry point of `npm run e2e -- pwa-faults`. It runs the web UI in a browser against a real agent, injects
// faults, and compares what the web UI says with what a new client of the agent gets.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { globSync, readFileSync } from 'node:fs'
import { after, describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Page } from '@playwright/test'
import { AgentClient } from '@skep/agent/harness/agent-client.ts'
import { installPrograms } from '@skep/testing/harness/install.ts'
import { runIpCommand } from '@skep/testing/harness/network.ts'
import { enterSuite, numberRangeParser, print, suiteCommand } from '@skep/testing/harness/suite.ts'
import { until, withTimeout } from '@skep/testing/harness/wait.ts'
import { browserLaunchOptions, launchBrowser } from '../support/browser.ts'
import { connectTo } from '../support/library.ts'
import { dropPackets, limitRate } from '../support/link-faults.ts'
import { PHONE, Testbed } from '../support/testbed.ts'
import { UiProxy } from '../support/ui-proxy.ts'

/** The web UI may disagree with the clients for this long. It leaves room for a busy machine. */
const MAX_DISAGREEMENT_MS = 20_000
const UPLOAD_TIMEOUT_MS = 120_000

const { options } = await enterSuite<{ seconds: number }>(
  suiteCommand('pwa-faults', 'Compare what the web UI says during faults with what clients get.').option(
    '--seconds <n>',
    'Duration of each fault.',
    numberRangeParser(10, 3600),
    15,
  ),
  {
    namespaces: 'required',
    async prepare() {
      browserLaunchOptions()
      installPrograms('nft')
    },
  },
)
runIpCommand('link', 'set', 'lo', 'up', 'mtu', '1500')
const browser = await launchBrowser()
after(() => browser.close())

type Scene = Awaited<ReturnType<typeof openScene>>
/** Starts a fault, and returns a function that ends it. */
type Fault = (scene: Scene) => () => unknown

const FAULTS = {
  'dropped packets': ({ port }) => dropPackets(port),
  'dropped packets to the agent': ({ port }) => dropPackets(port, ['dport']),
  'a killed agent': ({ agent }) => {
    agent.kill()
    return agent.start
  },
  'a frozen agent': ({ agent }) => {
    agent.kill('SIGSTOP')
    return () => agent.kill('SIGCONT')
  },
} satisfies Record<string, Fault>

describe('a download', { concurrency: true }, () => {
  for (const [name, fault] of Object.entries(FAULTS))
    test(`is stale during ${name}`, async (t) => {
      const scene = await openScene(t)
      const { page, client, testbed } = scene
      const seeder = await testbed.startAgent('seeder')
      await client.request({ command: 'limit', down: 32_768 })
      await client.addSource(await seeder.publishRandom('film.bin', 32 << 20))
      await page.getByRole('main').getByText(/B\/s/).waitFor()
      await checkFault(name, scene, fault)
    })
})

test('an idle page stays live, also during short losses', async (t) => {
  const { page, port } = await openScene(t)
  await assertStaysLive('idle, and three losses of 2 s', page, async () => {
    await sleep(10_000)
    for (let i = 0; i < 3; i++) {
      const heal = dropPackets(port)
      await sleep(2000)
      heal()
      await sleep(3000)
    }
  })
})

test('the web UI connects when each handshake takes 8 s', async (t) => {
  const { page, agent } = await openScene(t)
  const proxy = new UiProxy(agent.origin, 8000)
  t.after(() => proxy.close())
  await agent.publishRandom('film.bin', 1)
  const startedAtMs = Date.now()
  await page.goto(agent.url.replace(agent.origin, await proxy.open()))
  await page.getByRole('link', { name: /film.bin/ }).waitFor({ timeout: 60_000 })
  print(`handshakes of 8 s | live after ${secondsSince(startedAtMs)}`)
})

test('the web UI stays live while long messages cross a slow link', async (t) => {
  const scene = await openScene(t)
  const { page, client } = scene
  t.after(limitRate('500kbit'))
  await assertStaysLive('an upload at 500 kbit/s', page, await startUpload(scene))
  const [{ infoHash: torrent } = assert.fail()] = (await client.list()).torrents
  // Random names make a snapshot that compression cannot shorten much.
  for (let i = 0; i < 250; i++) {
    const source = {
      kind: 'magnet',
      magnet: `magnet:?xt=urn:btih:${randomBytes(20).toString('hex')}`,
    } as const
    const labels = Array.from({ length: 20 }, () => randomBytes(36).toString('base64'))
    await client.request({ command: 'add', source, labels, start: 'paused' })
  }
  await page.goto('about:blank')
  await client.request({ command: 'set-name', torrent, name: 'the latest name' })
  limitRate('100kbit')
  let sockets = 0
  page.on('websocket', () => sockets++)
  const startedAtMs = Date.now()
  await page.goto(`${scene.agent.origin}/#/torrent/${torrent}`)
  await page.getByRole('heading', { name: 'the latest name' }).waitFor({ timeout: UPLOAD_TIMEOUT_MS })
  print(`a snapshot at 100 kbit/s | arrived after ${secondsSince(startedAtMs)} | ${sockets} connection`)
})

for (const name of ['dropped packets', 'a frozen agent', 'a killed agent'] as const)
  test(`an upload survives ${name}`, async (t) => {
    const scene = await openScene(t)
    t.after(limitRate('2mbit'))
    const finish = await startUpload(scene)
    await sleep(1000)
    await checkFault(`${name} during an upload`, scene, FAULTS[name])
    await finish()
  })

async function openScene(t: TestContext) {
  const testbed = new Testbed(browser)
  t.after(() => testbed.close())
  const agent = await testbed.startAgent()
  const port = Number(new URL(agent.origin).port)
  const client = await connectTo(agent)
  const page = await testbed.openPage(agent.url, PHONE)
  await page.getByText('No torrents').waitFor()
  await page.evaluate('navigator.serviceWorker.ready.then(() => true)')
  return { testbed, agent, port, client, page }
}

/** Injects a fault and ends it, and prints what the web UI said and when. */
async function checkFault(name: string, scene: Scene, fault: Fault): Promise<void> {
  const { page } = scene
  assert.equal(await noticeOf(page), '')
  const heal = fault(scene)
  const failedAtMs = Date.now()
  let report: string
  try {
    const notice = await until(
      'the web UI is stale',
      MAX_DISAGREEMENT_MS,
      async () => (await noticeOf(page)) || false,
    )
    report = `"${notice}" after ${secondsSince(failedAtMs)}`
    assert.match(notice, /^No connection to the agent\. Last updated/)
    assert.equal(await isServing(scene), false)
    do {
      assert.equal(await noticeOf(page), notice)
      assert.doesNotMatch(await page.locator('body').innerText(), /B\/s| left|\d peer/)
      await sleep(1000)
    } while (Date.now() < failedAtMs + options.seconds * 1000)
  } finally {
    await heal()
  }
  const healedAtMs = Date.now()
  await until('the web UI is live', MAX_DISAGREEMENT_MS, async () => (await noticeOf(page)) === '')
  print(`${name} | ${report} | live after ${secondsSince(healedAtMs)}`)
  await until('a client gets a response', MAX_DISAGREEMENT_MS, () => isServing(scene))
}

async function assertStaysLive(name: string, page: Page, work: () => Promise<void>): Promise<void> {
  const startedAtMs = Date.now()
  const done = work().then(() => true)
  while (!(await Promise.race([done, sleep(200)]))) assert.equal(await noticeOf(page), '')
  print(`${name} | live throughout ${secondsSince(startedAtMs)}`)
}

/** Returns a function that waits for the end of the upload, and compares the agent's file. */
async function startUpload({ page, agent }: Scene): Promise<() => Promise<void>> {
  const buffer = randomBytes(1 << 20)
  await page.getByRole('link', { name: 'Share' }).click()
  await page
    .getByLabel('Choose files on this device')
    .setInputFiles({ name: 'photo.jpg', mimeType: 'image/jpeg', buffer })
  await page.getByRole('button', { name: 'Upload and share' }).click()
  return async () => {
    await page.getByRole('textbox', { name: 'Short link' }).waitFor({ timeout: UPLOAD_TIMEOUT_MS })
    assert.deepEqual(
      globSync(`${agent.downloads}/**/photo.jpg`).map((path) => readFileSync(path).equals(buffer)),
      [true],
    )
  }
}

function noticeOf(page: Page): Promise<string> {
  return page.locator('.connection-state').innerText()
}

function isServing({ port, agent }: Scene): Promise<boolean> {
  const listed = AgentClient.connect('127.0.0.1', port, agent.dataDir).then((client) =>
    client.list().finally(() => client.close()),
  )
  return withTimeout('list', 2000, listed).then(Boolean, () => false)
}

function secondsSince(atMs: number): string {
  return `${((Date.now() - atMs) / 1000).toFixed(1)} s`
}
