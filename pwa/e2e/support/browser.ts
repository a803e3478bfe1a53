// Selects the browser of the web UI's tests: Chromium, or Firefox if `SKEP_E2E_BROWSER` is `firefox`.

import { type Browser, chromium, firefox, type LaunchOptions } from '@playwright/test'
import { launchOptions } from '@skep/testing/harness/chromium.ts'
import { firefoxLaunchOptions } from './firefox.ts'

export const BROWSER_NAME = parseBrowserName(process.env.SKEP_E2E_BROWSER || 'chromium')

/** Returns the options for Playwright's `launch`. Throws if the browser is not installed. */
export function browserLaunchOptions(): LaunchOptions {
  return BROWSER_NAME === 'firefox' ? firefoxLaunchOptions() : launchOptions()
}

/** Starts the browser for a suite that does not run in Playwright Test. */
export function launchBrowser(): Promise<Browser> {
  return { chromium, firefox }[BROWSER_NAME].launch(browserLaunchOptions())
}

function parseBrowserName(name: string): 'chromium' | 'firefox' {
  if (name === 'chromium' || name === 'firefox') return name
  throw new Error(`SKEP_E2E_BROWSER is "${name}": it must be chromium or firefox`)
}
