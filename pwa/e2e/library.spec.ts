// Tests managing many torrents: the desktop table, the file tree, add options, trackers and agent settings.

import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from '@playwright/test'
import type { Settings } from '@skep/wire/agent/settings.ts'
import { addLibrary, addSeries, connectTo } from './support/library.ts'
import { openSettings } from './support/settings.ts'
import { test } from './support/test.ts'
import { DESKTOP, PHONE } from './support/testbed.ts'

test('the table shows 20 rows, sorts, filters, and acts on a selection by menu and keyboard', async ({
  testbed,
}) => {
  const agent = await testbed.startAgent()
  const client = await connectTo(agent)
  testbed.defer(() => client.close())
  await addLibrary(client, agent, 25)
  await client.request({
    command: 'settings',
    queue: { maxDownloads: 0, maxSeeds: null, stalledAfterSeconds: 120 },
  })
  const page = await testbed.openPage(agent.url, DESKTOP)
  const rows = page.getByRole('row').filter({ has: page.getByRole('link') })
  await expect(rows.nth(19)).toBeInViewport({ ratio: 1 })
  await page.getByRole('searchbox').fill('dvd 17 debian')
  await rows.getByRole('link', { name: 'debian-13-amd64-DVD 17' }).click()
  await expect(rows).toHaveCount(1)
  // The details leave the columns in view.
  await expect(page.getByRole('article')).toBeVisible()
  for (const name of ['Peers', 'Down', 'Up'])
    await expect(page.getByRole('columnheader', { name, exact: true })).toBeInViewport({ ratio: 1 })
  expect((await rows.locator('progress').boundingBox())!.width).toBeGreaterThan(100)
  await page.keyboard.press('Escape')
  await page.getByRole('searchbox').clear()
  await page.getByRole('button', { name: /^linux 5/ }).click()
  await page.getByRole('columnheader', { name: 'Name' }).click()
  await page.getByRole('columnheader', { name: 'Name' }).click()
  await expect(rows.getByRole('link')).toHaveText([22, 17, 12, 7, 2].map((n) => `debian-13-amd64-DVD ${n}`))
  await page.getByRole('button', { name: 'Columns' }).click()
  await page.getByRole('checkbox', { name: 'Tracker' }).check()
  await page.keyboard.press('Escape')
  await expect(page.getByRole('columnheader', { name: 'Tracker' })).toBeAttached()

  await rows.nth(2).getByText('Paused').click()
  await page.keyboard.press('Shift+ArrowDown')
  await page.keyboard.press('Space')
  await expect(rows.filter({ hasText: 'Queued' })).toHaveCount(2)
  await rows.nth(4).getByText('Paused').click({ button: 'right' })
  await page.getByRole('menuitem', { name: 'Force start' }).click()
  await expect(rows.nth(4)).toContainText('(forced)')
  await page.keyboard.press('ArrowUp')
  await page.keyboard.press('Alt+Shift+ArrowUp')
  await expect(rows.nth(3).getByRole('gridcell').first()).toHaveText('1')
  await page.keyboard.press('Control+a')
  await page.keyboard.press('c')
  await page.getByRole('dialog').getByLabel('Category', { exact: true }).fill('iso')
  await page.keyboard.press('Enter')
  await expect(page.getByRole('button', { name: /^iso 5/ })).toBeVisible()
  // The selected torrents have left the filter, so no action may apply to them.
  await expect(page.getByRole('button', { name: 'Remove' })).toBeDisabled()
})

test('columns fit their text, and keep a width that was set by mouse or keyboard', async ({ testbed }) => {
  const agent = await testbed.startAgent()
  await agent.run(
    'add',
    '--category',
    'Lectures and conference talks',
    `magnet:?xt=urn:btih:${'1'.repeat(40)}&dn=Talk`,
  )
  await agent.publishRandom('song.bin', 1 << 16)
  const page = await testbed.openPage(agent.url, DESKTOP, { locale: 'es' })
  await page.getByRole('button', { name: 'Columnas' }).click()
  await page.getByRole('checkbox').first().waitFor()
  for (const checkbox of await page.getByRole('checkbox').all()) await checkbox.check()
  await page.keyboard.press('Escape')
  const cutTexts = (): Promise<string[]> =>
    page.evaluate(`[...document.querySelectorAll('th, th button, td')]
      .filter((cell) => cell.scrollWidth > cell.clientWidth).map((cell) => cell.textContent)`)
  expect(await cutTexts()).toEqual([])

  const heading = page.getByRole('columnheader', { name: 'Estado' })
  const widthOf = async (): Promise<number> => Math.round((await heading.boundingBox())!.width)
  const automatic = await widthOf()
  const { x, y } = (await heading.locator('.resize-handle').boundingBox())!
  await page.mouse.move(x + 3, y + 3)
  await page.mouse.down()
  await page.mouse.move(x + 3 - 60, y + 3)
  await page.mouse.up()
  await expect.poll(widthOf).toBe(automatic - 60)
  expect(await cutTexts()).not.toEqual([])
  await expect(heading).not.toHaveAttribute('aria-sort')
  await heading.getByRole('button').press('ArrowRight')
  await expect.poll(widthOf).toBe(automatic - 44)
  await page.reload()
  await expect.poll(widthOf).toBe(automatic - 44)
  await heading.locator('.resize-handle').dblclick()
  await expect.poll(widthOf).toBe(automatic)
})

test('selects one season of 120 files, edits trackers, and shares the torrent', async ({ testbed }) => {
  const agent = await testbed.startAgent()
  const client = await connectTo(agent)
  testbed.defer(() => client.close())
  const torrent = await addSeries(client)
  const page = await testbed.openPage(agent.url, PHONE, {
    permissions: ['clipboard-read', 'clipboard-write'],
  })
  await page.getByRole('link', { name: /The Apiary/ }).click()
  await page.getByRole('checkbox', { name: 'All files' }).uncheck()
  await page.getByRole('checkbox', { name: 'Season 2' }).check()
  await page.getByLabel('Priority of Season 2').selectOption('high')
  await expect(page.getByRole('checkbox', { name: 'All files' })).toBeChecked({ indeterminate: true })
  await expect
    .poll(async () =>
      (await client.request({ command: 'show', torrent, parts: ['files'] })).files?.map(
        ({ priority }) => priority,
      ),
    )
    .toEqual(Array.from({ length: 120 }, (_, i) => (i >= 20 && i < 40 ? 'high' : 'skip')))
  await page.getByRole('link', { name: 'Info' }).click()
  for (const text of [torrent, 'Filmed in spring']) await expect(page.getByText(text)).toBeVisible()
  await page.getByRole('link', { name: 'Trackers' }).click()
  await page.getByRole('button', { name: 'Edit trackers' }).click()
  await page.getByLabel('New tracker URL').fill('http://127.0.0.1:1/old')
  await page.keyboard.press('Enter')
  await page.getByRole('textbox', { name: 'Tracker 1' }).fill('http://127.0.0.1:1/new')
  await page.keyboard.press('Enter')
  await expect
    .poll(async () => (await client.request({ command: 'trackers', torrent })).trackers.map(({ url }) => url))
    .toEqual(['http://127.0.0.1:1/new'])
  await page.getByRole('link', { name: 'Options' }).click()
  await page.getByLabel('Use a separate seeding goal').check()
  await page.getByLabel('Seeding time').fill('14 d')
  await page.getByRole('button', { name: 'Save goal' }).click()
  await expect
    .poll(async () => (await client.request({ command: 'list' })).torrents[0]!.goal.seedingSeconds)
    .toBe(14 * 86_400)
  await page.getByRole('button', { name: 'Share' }).click()
  await page.getByRole('button', { name: 'Copy link' }).click()
  await expect.poll(() => page.evaluate('navigator.clipboard.readText()')).toContain(torrent)
  const saved = page.waitForEvent('download')
  await page.getByRole('button', { name: 'Save .torrent' }).click()
  expect(readFileSync(await (await saved).path(), 'latin1')).toContain('10:The Apiary')
})

test('changes agent settings, and adds links with options while offline', async ({ testbed }) => {
  const agent = await testbed.startAgent()
  const client = await connectTo(agent)
  testbed.defer(() => client.close())
  const folder = join(agent.downloads, 'films')
  mkdirSync(folder)
  const page = await testbed.openPage(agent.url, PHONE)
  await openSettings(page, 'Folders')
  const enter = async (label: string, text: string): Promise<void> => {
    await page.getByLabel(label, { exact: true }).first().fill(text)
    await page.keyboard.press('Enter')
  }
  await enter('Downloads', '/not/allowed')
  await expect(page.getByRole('alert').filter({ hasText: '/not/allowed' })).toBeVisible()
  await openSettings(page, 'Limits')
  await page.getByRole('group', { name: 'Queue' }).waitFor()
  await enter('Upload speed', '1.25 MiB')
  await enter('Active downloads', '3')
  await openSettings(page, 'Network')
  await page.getByLabel('Encryption').selectOption('require')
  await expect
    .poll(() => client.request({ command: 'settings' }) as Promise<Settings>)
    .toMatchObject({ up: 1.25 * 2 ** 20, queue: { maxDownloads: 3 }, encryption: 'require' })

  await page.evaluate("location.hash = '#/add/'")
  await page.getByLabel(/Magnet link/).fill(`${'1'.repeat(40)}\n${'2'.repeat(40)}`)
  await page.getByLabel('Category').fill('films')
  await page.getByLabel('Save in', { exact: true }).fill(folder)
  await page.getByLabel('Start paused').check()
  agent.kill()
  await expect(page.getByText('No connection to the agent')).toBeVisible()
  await page.getByRole('button', { name: 'Download', exact: true }).click()
  await expect(page.getByText('2 torrents will be added')).toBeVisible()
  const pending = page.getByRole('paragraph').filter({ hasText: 'Waiting for the agent' })
  await expect(pending).toContainText(['1'.repeat(40), '2'.repeat(40)])
  await agent.start()
  await expect(page.getByRole('button', { name: /^Resume: / })).toHaveCount(2)
  await expect(pending).toHaveCount(0)
  const added = { state: 'paused', category: 'films', folder }
  expect(JSON.parse(await agent.run('list', '--json'))).toMatchObject([added, added])
})

test('edits categories, replaces a passkey in all torrents, and moves nothing by accident', async ({
  testbed,
}) => {
  const agent = await testbed.startAgent()
  const client = await connectTo(agent)
  testbed.defer(() => client.close())
  const announceUrl = (passkey: string): string => `http://127.0.0.1:1/${passkey}/announce`
  for (const digit of '12') {
    const source = { kind: 'magnet', magnet: `magnet:?xt=urn:btih:${digit.repeat(40)}` } as const
    const trackers = [announceUrl('old-passkey')]
    await client.request({ command: 'add', source, trackers, folder: digit, category: 'tv', start: 'paused' })
  }
  const page = await testbed.openPage(agent.url, DESKTOP)
  await expect(page.getByRole('row')).toHaveCount(3)
  await page.getByRole('row').nth(1).getByText('Paused').click()
  await page
    .getByRole('row')
    .nth(2)
    .getByText('Paused')
    .click({ modifiers: ['Shift'] })
  await page.getByRole('button', { name: 'More' }).click()
  await page.getByRole('menuitem', { name: 'Move files' }).click()
  await expect(page.getByRole('dialog').locator('input:invalid')).toBeEmpty()
  await page.keyboard.press('Escape')
  await page.getByRole('row', { name: /1{40}/ }).getByText('Paused').click()

  await openSettings(page, 'Folders')
  await page.getByLabel('New category').fill('films')
  await page.keyboard.press('Enter')
  await page.getByRole('textbox', { name: 'films' }).fill('cinema')
  await page.keyboard.press('Enter')
  await page.getByRole('button', { name: 'Remove category tv' }).click()
  await expect(page.getByRole('dialog')).toContainText('2 torrents lose this category')
  await page.getByRole('dialog').getByRole('button', { name: 'Remove' }).click()
  await expect
    .poll(async () => (await client.request({ command: 'list' })).agent.categories)
    .toEqual([{ name: 'films', folder: join(agent.downloads, 'cinema') }])

  await openSettings(page, 'Seeding')
  await page.getByLabel('New passkey').fill('new-passkey')
  for (const [passkey, outcome] of [
    ['mistyped-passkey', 'No torrent has the old passkey'],
    ['old-passkey', 'Torrents changed: 2'],
  ] as const) {
    await page.getByLabel('Old passkey').fill(passkey)
    await page.keyboard.press('Enter')
    await expect(page.getByText(outcome)).toBeVisible()
  }
  const torrent = '2'.repeat(40)
  await page.evaluate(`location.hash = '#/torrent/${torrent}/trackers'`)
  await expect(page.getByRole('row', { selected: true })).toContainText(torrent)
  await page.getByRole('button', { name: 'Edit trackers' }).click()
  await expect(page.getByRole('textbox', { name: 'Tracker 1' })).toHaveValue(announceUrl('new-passkey'))
  // The error must name the tracker, because the torrent still exists.
  await client.request({ command: 'trackers', torrent, remove: [announceUrl('new-passkey')] })
  await page.getByRole('button', { name: 'Remove: Tracker 1' }).click()
  await expect(page.getByText('the torrent has no tracker with this URL')).toBeVisible()
})

test("a row shows a tracker's failure, and counts as an error", async ({ testbed }) => {
  const agent = await testbed.startAgent()
  const client = await connectTo(agent)
  testbed.defer(() => client.close())
  const magnet = `magnet:?xt=urn:btih:${'ab'.repeat(20)}&dn=film&tr=wss://tracker.example`
  await client.request({ command: 'add', source: { kind: 'magnet', magnet } })
  for (const screen of [PHONE, DESKTOP]) {
    const page = await testbed.openPage(agent.url, screen)
    await expect(page.locator('[data-error="true"]')).toContainText('Tracker: WebTorrent trackers are not')
  }
})
