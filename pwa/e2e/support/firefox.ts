// Finds a stock Firefox, and says how Playwright launches it.

import { join } from 'node:path'
import { hasProgram } from '@skep/testing/harness/processes.ts'

/** Returns the options for Playwright's `launch`. Throws if Firefox is not found. */
export function firefoxLaunchOptions() {
  const program = process.env.SKEP_E2E_FIREFOX ?? ['firefox-esr', 'firefox'].find((name) => hasProgram(name))
  if (program === undefined) throw new Error('Firefox was not found; set SKEP_E2E_FIREFOX to its path')
  return {
    // With this channel, Playwright uses WebDriver BiDi instead of the protocol of its own Firefox build.
    channel: 'moz-firefox',
    executablePath: join(import.meta.dirname, 'firefox-relay.ts'),
    env: { ...process.env, SKEP_E2E_FIREFOX: program },
  }
}
