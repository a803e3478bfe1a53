// Tests the settings for a tracker's seeding goal and for the files to skip.

import { expect } from '@playwright/test'
import { connectTo } from './support/library.ts'
import { openSettings } from './support/settings.ts'
import { test } from './support/test.ts'
import { PHONE } from './support/testbed.ts'

test("sets skip patterns, and adds and removes a tracker's goal", async ({ testbed }) => {
  const agent = await testbed.startAgent()
  const client = await connectTo(agent)
  testbed.defer(() => client.close())
  const settings = () => client.request({ command: 'settings' })
  const page = await testbed.openPage(agent.url, PHONE)
  await openSettings(page, 'Folders')
  await page.getByLabel('Skip files').fill('*.lnk, read me.txt,')
  await page.keyboard.press('Enter')
  await openSettings(page, 'Seeding')
  await page.getByLabel('Host name of a tracker').fill('udp://Example.org:6969/passkey/announce')
  await page.keyboard.press('Enter')
  const goal = page.getByRole('region', { name: 'example.org' })
  await goal.getByLabel('Seed until').selectOption('all')
  await goal.getByRole('button', { name: 'Save goal' }).click()
  await expect.poll(settings).toMatchObject({
    skipFiles: { patterns: ['*.lnk', 'read me.txt'], on: true },
    seedingGoal: { mode: 'any' },
    trackerGoals: { 'example.org': { mode: 'all' } },
  })
  await goal.getByRole('button', { name: 'Remove' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Remove' }).click()
  await expect.poll(async () => (await settings()).trackerGoals).toEqual({})
})
