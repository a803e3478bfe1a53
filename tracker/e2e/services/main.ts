// Entry point of `npm run e2e -- services`. Tests the gRPC/Connect API of real trackers, as documented in
// docs/reference/tracker-api.md, from Node.js, Chromium, Python and command-line tools. A client that cannot
// be installed is a failure.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import { type Browser, openBrowser } from '@skep/testing/harness/playwright.ts'
import { enterSuite, suiteCommand } from '@skep/testing/harness/suite.ts'
import { testApiInBrowser, testCrossOrigin } from './browser.ts'
import { testClusterApi } from './cluster.ts'
import { testCommands } from './commands.ts'
import type { StepResult } from './conformance.ts'
import { preparePython } from './install.ts'
import { testApiInNode } from './node.ts'
import { startSingleTracker } from './trackers.ts'

const PYTHON_TIMEOUT_MS = 60_000

const { folder } = await enterSuite(
  suiteCommand('services', 'Test the gRPC/Connect API from Node.js, Chromium, Python and the command line.'),
)
const served = await startSingleTracker(join(folder, 'tracker'))
const { url, token } = served
after(() => served.stop())

/** Reports the steps that another runtime has taken, as subtests. */
async function reportSteps(t: TestContext, steps: readonly StepResult[]): Promise<void> {
  for (const { name, failure } of steps) await t.test(name, () => assert.ifError(failure))
}

describe('Node.js', () => testApiInNode(served))

describe('browser', () => {
  let browser: Browser
  before(async () => {
    browser = await openBrowser()
  })
  after(() => browser.close())
  test('over Connect', async (t) =>
    reportSteps(t, await testApiInBrowser(browser, url, token, 'createConnectTransport', 60)))
  test('over gRPC-Web', async (t) =>
    reportSteps(t, await testApiInBrowser(browser, url, token, 'createGrpcWebTransport', 70)))
  test('cross-origin requests are rejected', () => testCrossOrigin(browser, url))
})

test('Python', async (t) => {
  const program = await preparePython()
  const stubs = join(folder, 'stubs')
  mkdirSync(stubs)
  const root = join(import.meta.dirname, '../../../lib/wire/proto')
  const files = ['skep/tracker/v1/tracker.proto', 'buf/validate/validate.proto']
  const run = async (...args: string[]): Promise<string> =>
    (await promisify(execFile)(program, args, { timeout: PYTHON_TIMEOUT_MS })).stdout
  await run(
    '-m',
    'grpc_tools.protoc',
    `-I${root}`,
    `--python_out=${stubs}`,
    `--grpc_python_out=${stubs}`,
    ...files,
  )
  const client = join(import.meta.dirname, 'grpc-client.py')
  const lines = (await run(client, stubs, new URL(url).host, token)).trim().split('\n')
  await reportSteps(
    t,
    lines.map((line) => JSON.parse(line)),
  )
})

test('cluster', (t) => testClusterApi(t, folder))
test('commands', (t) => testCommands(t, served))
