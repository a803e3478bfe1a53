// Extends Playwright Test with the `testbed` fixture. An uncaught exception or console error fails the test.

import { cpSync, globSync } from 'node:fs'
import { join } from 'node:path'
import { test as base, expect } from '@playwright/test'
import { Testbed } from './testbed.ts'

export const test = base.extend<{ testbed: Testbed }>({
  testbed: async ({ browser }, use, testInfo) => {
    const testbed = new Testbed(browser)
    await use(testbed)
    expect.soft(testbed.browserErrors, 'errors in the browser').toEqual([])
    if (testInfo.status !== testInfo.expectedStatus)
      for (const log of globSync('*/log', { cwd: testbed.folder }))
        cpSync(join(testbed.folder, log), testInfo.outputPath(log))
    await testbed.close()
  },
})
