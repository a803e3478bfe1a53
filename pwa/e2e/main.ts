// Entry point of `npm run e2e -- pwa`. Checks the prerequisites, and passes all arguments to `playwright
// test`.

import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { reportMissingPrerequisite } from '@skep/testing/prerequisites.ts'

const PLAYWRIGHT_CLI_PATH = join(import.meta.dirname, '../node_modules/@playwright/test/cli.js')

async function main(): Promise<number> {
  if (!existsSync(PLAYWRIGHT_CLI_PATH)) {
    reportMissingPrerequisite('playwright', 'run npm --prefix pwa ci')
    return 0
  }
  // This import needs Playwright.
  const { BROWSER_NAME, browserLaunchOptions } = await import('./support/browser.ts')
  try {
    browserLaunchOptions()
  } catch (error) {
    reportMissingPrerequisite(BROWSER_NAME, (error as Error).message)
    return 0
  }
  const args = [PLAYWRIGHT_CLI_PATH, 'test', ...process.argv.slice(2)]
  return spawnSync(process.execPath, args, { cwd: import.meta.dirname, stdio: 'inherit' }).status ?? 1
}

process.exitCode = await main()
