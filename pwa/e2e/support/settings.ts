// Navigation to a section of the settings screen.

import type { Page } from '@playwright/test'

export async function openSettings(page: Page, section: string): Promise<void> {
  await page.getByRole('link', { name: 'Settings' }).click()
  await page.getByRole('navigation', { name: 'Settings' }).getByRole('link', { name: section }).click()
}

/** Pairs the browser with another agent. */
export async function addAgent(page: Page, url: string, code?: string): Promise<void> {
  await openSettings(page, 'Devices')
  await page.getByLabel('Agent URL').fill(url)
  if (code !== undefined) await page.getByLabel('Pairing code').fill(code)
  await page.getByRole('button', { name: 'Pair agent' }).click()
}
