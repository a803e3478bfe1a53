// Entry point of `npm run e2e -- pwa`. Checks the prerequisites, and passes all arguments to `playwright
// test`.

import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { findChromium } from '@skep/testing/harness/chromium.ts'
import { reportMissingPrerequisite } from '@skep/testing/prerequisites.ts'

const PLAYWRIGHT_CLI_PATH = join(import.meta.dirname, '../node_modules/@playwright/test/cli.js')

function main(): number {
  if (!existsSync(PLAYWRIGHT_CLI_PATH)) {
    reportMissingPrerequisite('playwright', 'run npm --prefix pwa ci')
    return 0
  }
  try {
    findChromium()
  } catch (error) {
    reportMissingPrerequisite('chromium', (error as Error).message)
    return 0
  }
  const args = [PLAYWRIGHT_CLI_PATH, 'test', ...process.argv.slice(2)]
  return spawnSync(process.execPath, args, { cwd: import.meta.dirname, stdio: 'inherit' }).status ?? 1
}

process.exitCode = main()
