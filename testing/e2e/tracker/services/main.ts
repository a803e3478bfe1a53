// Entry point of `npm run e2e -- services`. Tests the gRPC/Connect API of real trackers, as documented in
// docs/reference/tracker-api.md, from Node.js, Chromium, Python and command-line tools. A client that cannot
// be installed is a failure.

import { execFile } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { findChromium } from '@skep/testing/harness/chromium.ts'
import { nameSubstringParser, runSuite, suiteCommand } from '@skep/testing/harness/suite.ts'
import { openBrowser, testApiInBrowser, testCrossOrigin } from './browser.ts'
import { testClusterApi } from './cluster.ts'
import { testCommands } from './commands.ts'
import { runStep, type StepResult } from './conformance.ts'
import { installNpmPackages, preparePython } from './install.ts'
import { testApiInNode } from './node.ts'
import { type RunningTracker, startSingleTracker } from './trackers.ts'

const PYTHON_TIMEOUT_MS = 60_000

type SuitePart = (served: RunningTracker, folder: string) => Promise<StepResult[]>
const runBrowserTests: SuitePart = async ({ url, token }) => {
  const browser = await openBrowser()
  try {
    const connect = await testApiInBrowser(browser, url, token, 'createConnectTransport', 60)
    const grpcWeb = await testApiInBrowser(browser, url, token, 'createGrpcWebTransport', 70)
    return [
      ...connect.map(({ name, ...rest }) => ({ name: `over Connect: ${name}`, ...rest })),
      ...grpcWeb.map(({ name, ...rest }) => ({ name: `over gRPC-Web: ${name}`, ...rest })),
      await runStep('cross-origin requests are rejected', () => testCrossOrigin(browser, url)),
    ]
  } finally {
    await browser.close()
  }
}

const runPythonTests: SuitePart = async ({ url, token }, folder) => {
  const program = await preparePython()
  const stubs = join(folder, 'stubs')
  mkdirSync(stubs)
  const root = join(import.meta.dirname, '../../../../lib/wire/proto')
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
  return lines.map((line) => JSON.parse(line) as StepResult)
}

const SUITE_PARTS: readonly (readonly [string, SuitePart])[] = [
  ['node', testApiInNode],
  ['browser', runBrowserTests],
  ['python', runPythonTests],
  ['cluster', testClusterApi],
]
/**
 * Installation blocks this process, so it is done before any part runs. A failed installation fails its part
 * later.
 */
const PREREQUISITES: readonly (readonly [string, () => unknown])[] = [
  ['browser', findChromium],
  ['browser', installNpmPackages],
  ['python', preparePython],
]
/** This part changes who may publish, so it runs after the others. */
const LAST_SUITE_PART = ['commands', testCommands] as const

const command = suiteCommand(
  'services',
  'Test the gRPC/Connect API from Node.js, Chromium, Python and the command line.',
).option(
  '--only <text>',
  'Run only the parts whose name contains this text.',
  nameSubstringParser([...SUITE_PARTS, LAST_SUITE_PART].map(([name]) => name)),
)

await runSuite<{ only?: string }>(command, {
  async prepare({ only = '' }) {
    for (const [part, get] of PREREQUISITES) if (part.includes(only)) await Promise.try(get).catch(() => {})
  },
  async run(suite, { only = '' }) {
    const served = await startSingleTracker(join(suite.folder, 'tracker'))
    const runPart = async ([part, run]: readonly [string, SuitePart]): Promise<void> => {
      if (!part.includes(only)) return
      const steps = await run(served, suite.folder).catch((error: Error): StepResult[] => [
        { name: 'setup', failure: error.stack ?? error.message },
      ])
      for (const { name, failure } of steps)
        if (failure === null) suite.pass(`${part}: ${name}`)
        else suite.fail(`${part}: ${name}`, failure)
    }
    await Promise.all(SUITE_PARTS.map(runPart))
    await runPart(LAST_SUITE_PART)
    await served.stop()
  },
})
