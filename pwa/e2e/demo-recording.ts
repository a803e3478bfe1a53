// Entry point of `npm run generate -- demo`. Records a failover in a real `skep demo`, at its real speed, as
// the animated picture of the README. Fails if the picture exceeds its size limit.

import { execFileSync } from 'node:child_process'
import { statSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { chromium, type Page } from '@playwright/test'
import { launchOptions } from '@skep/testing/harness/chromium.ts'
import { startDemo } from '@skep/testing/harness/demo.ts'
import { installPrograms } from '@skep/testing/harness/install.ts'

const MAX_BYTES = 1_500_000
const VIEWPORT = { width: 1240, height: 770 }
const FRAME_INTERVAL_MS = 200
/** How long the picture rests on each result. */
const REST_MS = 3000

const HELP = `Usage: npm run generate -- demo [--out FILE]

Writes an animated WebP file (default: docs/screens/demo.webp). It needs Chromium and img2webp.`

const { values } = parseArgs({
  options: {
    out: { type: 'string', default: resolve(import.meta.dirname, '../../docs/screens/demo.webp') },
    help: { type: 'boolean', short: 'h' },
  },
})
if (values.help) console.log(HELP)
else await record(values.out)

async function record(path: string): Promise<void> {
  installPrograms('img2webp')
  await using demo = await startDemo()
  await using browser = await chromium.launch(launchOptions())
  const page = await browser.newPage({ viewport: VIEWPORT, colorScheme: 'light' })
  page.setDefaultTimeout(120_000)
  await page.goto(demo.link)
  await page.getByText('The multicast sidecars respond.').waitFor()
  await sleep(REST_MS)

  let isRecording = true
  const scene = killAndRestartLeader(page).finally(() => (isRecording = false))
  const frameArguments: string[] = []
  for (let frame = 0; isRecording; frame++) {
    const startedMs = performance.now()
    const file = join(demo.home, `${frame}.png`)
    const [image] = await Promise.all([page.screenshot(), sleep(FRAME_INTERVAL_MS)])
    writeFileSync(file, image)
    frameArguments.push('-d', String(Math.round(performance.now() - startedMs)), file)
  }
  await scene
  execFileSync('img2webp', ['-min_size', '-lossless', ...frameArguments, '-o', path], { stdio: 'ignore' })
  const { size } = statSync(path)
  console.log(`${path}: ${size} bytes`)
  if (size > MAX_BYTES) throw new Error(`the recording has ${size} bytes, and the limit is ${MAX_BYTES}`)
}

async function killAndRestartLeader(page: Page): Promise<void> {
  await sleep(REST_MS)
  await page.getByRole('button', { name: 'Kill the leader' }).click({ delay: 2 * FRAME_INTERVAL_MS })
  await page.getByText('No acknowledged peer was lost.').waitFor()
  await sleep(REST_MS + 1000)
  await page.getByRole('button', { name: /^Start r/ }).click({ delay: 2 * FRAME_INTERVAL_MS })
  await page.getByText(/caught up in/).waitFor()
  await sleep(REST_MS)
}
