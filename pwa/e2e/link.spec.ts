// Tests the download page of a short link in the recipient's browser.

import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream'
import { expect } from '@playwright/test'
import { checkCurrentScreen } from './support/accessibility.ts'
import { test } from './support/test.ts'
import { PHONE } from './support/testbed.ts'

const NAME = "Ada's photos"
const MIB = 1024 * 1024

test('previews take few bytes, and the ZIP resumes after a crash of the agent', async ({ testbed }) => {
  const agent = await testbed.startAgent()
  const folder = join(agent.downloads, NAME)
  mkdirSync(folder)
  for (let i = 10; i < 50; i++)
    writeFileSync(join(folder, `${i}.${i % 5 ? 'jpg' : 'mp4'}`), randomBytes(1.5 * MIB))
  await agent.run('publish', folder)
  const url = new URL((await agent.run('link', NAME)).trim())
  const agentPort = Number(url.port)
  let [requests, sentBytes] = ['', 0]
  let restart: Promise<void> | undefined
  // Chromium retries at once, and then waits for a tap. The relay holds the retry until the agent is back.
  const relay = createServer(async (browser) => {
    await restart
    const upstream = connect(agentPort, url.hostname).on('data', ({ length }) => {
      if ((sentBytes += length) < 20 * MIB || restart) return
      agent.kill()
      restart = new Promise((resolve) => upstream.once('close', resolve)).then(agent.start)
    })
    pipeline(
      browser.on('data', (bytes) => (requests += bytes)),
      upstream,
      browser,
      () => {},
    )
  })
  testbed.defer(() => relay.close())
  await once(relay.listen(0, url.hostname), 'listening')
  url.port = String((relay.address() as AddressInfo).port)
  const page = await testbed.openPage(url.href, PHONE, { bypassCSP: true })
  await page.getByRole('link', { name: 'View 49.jpg' }).scrollIntoViewIfNeeded()
  await page.waitForLoadState('networkidle')
  expect(sentBytes).toBeLessThan(4 * MIB)
  await checkCurrentScreen(page, 'the download page')
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    page.getByRole('link', { name: 'Download all as ZIP' }).click(),
  ])
  expect(download.suggestedFilename()).toBe(`${NAME}.zip`)
  execFileSync('python3', ['-m', 'zipfile', '-e', await download.path(), testbed.folder])
  execFileSync('diff', ['-r', folder, join(testbed.folder, NAME)])
  expect(requests).toMatch(/^Range: bytes=[1-9]/m)
  expect(sentBytes).toBeLessThan(70 * MIB)
})
