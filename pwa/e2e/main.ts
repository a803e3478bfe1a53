// Entry point of `npm run e2e -- pwa`. Checks the prerequisites, and passes all arguments to `playwright
// test`.

import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { chromium } from '@skep/e2e/services/install.ts'
import { missing } from '@skep/testing/prerequisites.ts'

const PLAYWRIGHT = join(import.meta.dirname, '../node_modules/@playwright/test/cli.js')

function main(): number {
  if (!existsSync(PLAYWRIGHT)) {
    missing('playwright', 'run npm --prefix pwa ci')
    return 0
  }
  try {
    chromium()
  } catch (error) {
    missing('chromium', (error as Error).message)
    return 0
  }
  const args = [PLAYWRIGHT, 'test', ...process.argv.slice(2)]
  return spawnSync(process.execPath, args, { cwd: import.meta.dirname, stdio: 'inherit' }).status ?? 1
}

process.exitCode = main()
