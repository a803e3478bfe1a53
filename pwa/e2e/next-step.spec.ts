// Tests that each screen has its main action in view, and that a problem comes with its remedy.

import { existsSync, mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from '@playwright/test'
import { checkInBothThemes } from './support/accessibility.ts'
import { connectTo } from './support/library.ts'
import { encodeFilm } from './support/media.ts'
import { test } from './support/test.ts'
import { DESKTOP, PHONE } from './support/testbed.ts'

const OPTIONS = { bypassCSP: true, permissions: ['clipboard-read', 'clipboard-write'] }
const WHOLE = { ratio: 1 }

for (const [name, device] of Object.entries({ phone: PHONE, desktop: DESKTOP })) {
  test(`${name}: adds, plays, renames and shares a film`, async ({ testbed }) => {
    const [seeder, agent] = [await testbed.startAgent('seeder'), await testbed.startAgent()]
    const folder = join(seeder.downloads, 'Bees.2026.1080p')
    for (const part of ['Subs', 'Sample']) mkdirSync(join(folder, part), { recursive: true })
    encodeFilm(join(folder, 'Bees.mkv'), 'libx264', 'ac3', 60)
    encodeFilm(join(folder, 'Sample/clip.mkv'), 'libx264', 'aac', 1)
    const cue = '1\n00:00:00,000 --> 00:01:00,000\n\xcf\xf7\xe5\xeb\xfb\n'
    writeFileSync(join(folder, 'Subs/2_Russian.srt'), cue, 'latin1')
    for (let i = 0; i < 12; i++) writeFileSync(join(folder, `notes ${i}.txt`), 'bees')
    const page = await testbed.openPage(agent.url, device, OPTIONS)
    const button = (name: string | RegExp) => page.getByRole('button', { name, exact: true }).last()
    const clipboard = () => page.evaluate<string>('navigator.clipboard.readText()')
    const choose = async (name: string): Promise<void> => {
      await button('More').click()
      await page.getByRole('menuitem', { name }).click()
    }
    await page.getByRole('link', { name: 'Add' }).click()
    await page.getByLabel(/Magnet link/).fill(await seeder.publish(folder))
    await page.getByLabel('Select files before downloading').check()
    await expect(page.getByRole('dialog')).toHaveCount(device === DESKTOP ? 1 : 0)
    await checkInBothThemes(page, 'add')
    await button('Download').click()
    await expect(button(/^Start/)).toBeInViewport(WHOLE)
    await expect(button(/^Play/)).toHaveCount(0)
    await checkInBothThemes(page, 'start')
    await page.getByRole('checkbox', { name: 'notes 11.txt' }).scrollIntoViewIfNeeded()
    await expect(button(/^Start/)).toBeInViewport(WHOLE)
    await button(/^Start/).click()
    await expect(page.getByRole('article')).toContainText('Seeding')
    await agent.run('pause', 'Bees.2026.1080p')
    await page.reload()
    await expect(button('Play')).toBeInViewport(WHOLE)
    await expect(button('Save: notes 0.txt')).toBeVisible()
    await expect(page.getByText('clip.mkv')).toHaveCount(0)
    await checkInBothThemes(page, 'film')

    await choose('Play')
    await expect(page.getByRole('dialog', { name: 'Bees.mkv' })).toContainText('No sound')
    await page.waitForFunction("document.querySelector('video').textTracks[0]?.cues?.[0]?.text === 'Пчелы'")
    await checkInBothThemes(page, 'player')
    await button('Copy stream link').click()
    await expect.poll(clipboard).toMatch(/^http.*Bees.mkv$/)
    await button('Close').click()

    await button('More').click()
    await expect(page.getByRole('menuitem', { name: /Pause|Resume/ })).toHaveText(['Resume'])
    await checkInBothThemes(page, 'menu')
    await page.getByRole('menuitem', { name: 'Rename' }).click()
    await page.getByRole('textbox', { name: 'Name' }).fill('Bees')
    await checkInBothThemes(page, 'rename')
    await button('Save').click()
    await expect(page.getByRole('heading', { level: 1 })).toHaveText('Bees')
    await choose('Copy name')
    await expect.poll(clipboard).toBe('Bees')
    await choose('Copy magnet link')
    await expect.poll(clipboard).toMatch(/^magnet:/)

    await page.getByRole('link', { name: 'Share' }).click()
    await page.getByLabel('Choose files on this device').setInputFiles(join(folder, 'notes 0.txt'))
    await button('Upload and share').click()
    await expect(button('Copy link')).toBeInViewport(WHOLE)
    await checkInBothThemes(page, 'link')
  })

  test(`${name}: explains and repairs a stall and missing files`, async ({ testbed }) => {
    const [seeder, agent] = [await testbed.startAgent('seeder'), await testbed.startAgent()]
    const client = await connectTo(agent)
    const { queue } = await client.request({ command: 'settings' })
    await client.request({ command: 'settings', queue: { ...queue, stalledAfterSeconds: 10 } })
    const magnet = `magnet:?xt=urn:btih:${'1'.repeat(40)}&dn=rare`
    const rare = await client.addSource(magnet)
    const source = await seeder.publishRandom('film.mkv', 1 << 16)
    await agent.run('add', source, '--wait')
    const page = await testbed.openPage(agent.url, device, OPTIONS)
    const [details, elsewhere] = [page.getByRole('article'), join(agent.downloads, 'elsewhere')]
    const loseFile = async (lose: () => void): Promise<void> => {
      await agent.run('pause', 'film.mkv')
      lose()
      await agent.run('resume', 'film.mkv')
      await expect(details).toContainText(/Cannot find .*film.mkv/)
    }
    await page.getByRole('link', { name: /film.mkv/ }).click()
    mkdirSync(elsewhere)
    await loseFile(() => renameSync(join(agent.downloads, 'film.mkv'), join(elsewhere, 'film.mkv')))
    await expect(details.getByRole('button', { name: 'Play' })).toHaveCount(0)
    await checkInBothThemes(page, 'missing')
    await page.getByRole('button', { name: 'Locate files' }).click()
    await page.getByRole('textbox', { name: 'Folder' }).fill(elsewhere)
    await page.getByRole('button', { name: 'Move here' }).click()
    await expect(details).toContainText('Seeding')
    await loseFile(() => rmSync(join(elsewhere, 'film.mkv')))
    await page.getByRole('button', { name: 'Download again' }).click()
    await expect(details).toContainText('Seeding')
    expect(existsSync(join(elsewhere, 'film.mkv'))).toBe(true)

    await page.goto(`${agent.origin}/#/torrent/${rare}`)
    await expect(details).toContainText('there is no tracker')
    await page.getByRole('button', { name: 'Add a tracker' }).click()
    await page.getByLabel('New tracker URL').fill('http://127.0.0.1:9/secret/announce')
    await page.keyboard.press('Enter')
    await expect(details).toContainText('Every tracker fails')
    await checkInBothThemes(page, 'stalled')
    expect((await client.request({ command: 'magnets', torrents: [rare] })).magnets).toEqual([magnet])
    await page.getByRole('link', { name: 'Transfers' }).click()
    agent.kill()
    await page.getByText('No connection to the agent').waitFor()
    await checkInBothThemes(page, 'stale')
  })
}

test('does not offer what the agent refuses for a file of --publish-dir', async ({ testbed }) => {
  const folder = join(testbed.folder, 'published')
  mkdirSync(folder)
  writeFileSync(join(folder, 'notes.txt'), 'bees')
  const agent = await testbed.startAgent('agent', ['--publish-dir', folder])
  const page = await testbed.openPage(agent.url, DESKTOP)
  await page.getByRole('link', { name: 'notes.txt' }).click({ button: 'right' })
  await page.getByRole('menu').waitFor()
  await expect(page.getByRole('menuitem', { name: 'Move files' })).toHaveCount(0)
  await expect(agent.run('move', 'notes.txt', agent.downloads)).rejects.toThrow(/never changes/)
  await page.getByRole('menuitem', { name: 'Remove' }).click()
  await expect(page.getByRole('dialog', { name: 'Remove' })).not.toContainText('delete')
  await expect(agent.run('remove', 'notes.txt', '--data')).rejects.toThrow(/never changes/)
})

test('says that the link of a paused torrent does not work, and why a missing film does not play', async ({
  testbed,
}) => {
  const agent = await testbed.startAgent()
  const film = join(testbed.folder, 'film.mkv')
  encodeFilm(film)
  const page = await testbed.openPage(agent.url, PHONE, OPTIONS)
  const button = (name: string) => page.getByRole('button', { name, exact: true }).last()
  const dialog = page.getByRole('dialog')
  await page.getByRole('link', { name: 'Share' }).click()
  await page.getByLabel('Choose files on this device').setInputFiles(film)
  await button('Upload and share').click()
  const link = await page.getByLabel('Short link').inputValue()
  await page.getByRole('link', { name: 'Show the torrent' }).click()
  await button('Pause').click()
  await button('Share').click()
  await expect(dialog).toContainText('Recipients cannot download')
  expect((await fetch(link)).ok).toBe(false)
  await checkInBothThemes(page, 'paused')
  await dialog.getByRole('button', { name: 'Resume' }).click()
  await expect(page.getByRole('article')).toContainText('Seeding')
  await expect(dialog).not.toContainText('Recipients cannot download')
  expect((await fetch(link)).ok).toBe(true)
  await button('Close').click()

  // The agent's periodic scan must not take Play away before the click.
  await page.route('**/media/**', async (route) => {
    rmSync(join(agent.downloads, 'film/film.mkv'), { force: true })
    await route.continue()
  })
  await button('Play').click()
  await expect(dialog).toContainText('Files are missing')
})
