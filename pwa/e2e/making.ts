// Scenarios for creating torrents, alternative speed limits, moving files, and paste and drop.

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { encode } from '../../wire/bittorrent/bencode.ts'
import { assertNoOverflow } from './heard.ts'
import { PHONE, published, type Scenario, type World } from './world.ts'

export const torrentCreated: Scenario = {
  name: 'a file of the agent is published, privately, with trackers and a size of pieces of one’s own',
  async play(world: World) {
    const agent = await world.agent('made')
    writeFileSync(join(agent.downloads, 'mine.txt'), 'Dear bees')
    const page = await world.page(agent, PHONE)
    await page.getByRole('link', { name: 'Add' }).click()
    await page.getByRole('link', { name: 'Publish' }).click()
    await page.getByRole('button', { name: /^\/.*downloads$/ }).click()
    await page.getByRole('button', { name: 'Choose: mine.txt' }).click()
    await page.getByLabel('Private').check()
    await page.getByLabel('Tracker URLs, one per line').fill('http://tracker.invalid/KEY/announce')
    await page.getByLabel('Piece size').selectOption('1 MiB')
    if ((await page.getByLabel('Format').inputValue()) !== 'v1') throw new Error('the default is not v1')
    await page.getByLabel('Format').selectOption('hybrid')
    await assertNoOverflow(page)
    await page.getByRole('button', { name: 'Publish' }).click()
    await page.getByRole('heading', { name: 'mine.txt' }).waitFor()
    await page.getByRole('link', { name: 'Trackers' }).click()
    await page.getByText('http://tracker.invalid').waitFor()
    const [row] = JSON.parse(await agent.tell('list', '--json')) as { private: boolean }[]
    if (row?.private !== true) throw new Error('it is not private')
    await page.getByRole('button', { name: 'Share' }).click()
    await page.getByText('1 tracker URL was left out').waitFor()
    const link = page.getByRole('textbox', { name: 'Magnet link' })
    if (!/^(?!.*KEY).*btmh/.test(await link.inputValue())) throw new Error('not a hybrid without a passkey')
    await page.getByLabel('Include all tracker URLs').click()
    await page.getByText('can use your passkey').waitFor()
    if (!(await link.inputValue()).includes('KEY')) throw new Error('the tracker URL is missing')
    return 'mine.txt'
  },
}

export const slowed: Scenario = {
  name: 'the alternative speed button asks for limits when none are set, and never raises a limit',
  async play(world: World) {
    const agent = await world.agent('slowed', ['--max-up', '100kB'])
    const refusal = await agent.tell('limit', '--alternative', 'on').catch(String)
    if (!refusal.includes('no alternative limit is set')) throw new Error(`the CLI printed: ${refusal}`)
    const page = await world.page(agent, PHONE)
    await page.getByRole('button', { name: 'Use alternative limits' }).click()
    const dialog = page.getByRole('dialog')
    await dialog.getByLabel('Download speed').selectOption('500000')
    await assertNoOverflow(page)
    await dialog.getByRole('button', { name: 'Use alternative limits' }).click()
    await page.getByRole('button', { name: 'Use alternative limits', pressed: true }).waitFor()
    const active = (await agent.tell('limit')).split('\n').at(-1)!
    if (/none|no limit/.test(active)) throw new Error(`a limit is missing: ${active}`)
    return active
  },
}

export const moved: Scenario = {
  name: 'files are checked and moved, and the log tells of it',
  async play(world: World) {
    const agent = await world.agent('moved')
    await published(agent, 'song.bin', 1 << 18)
    // Add it again as a download: an edit would stop a published torrent instead of lowering its progress.
    const torrent = join(world.folder, 'song.torrent')
    await agent.tell('export', 'song.bin', torrent)
    await agent.tell('remove', 'song.bin')
    await agent.tell('add', torrent, '--wait')
    mkdirSync(join(agent.downloads, 'music'))
    const page = await world.page(agent, PHONE)
    await page.getByRole('link', { name: /song.bin/ }).click()
    await page.getByRole('link', { name: 'Options' }).click()
    await page.getByRole('button', { name: 'Move', exact: true }).click()
    await page.getByRole('button', { name: /^\/.*downloads$/ }).click()
    await page.getByRole('button', { name: 'Move here: music' }).click()
    await page.getByRole('link', { name: 'Log' }).click()
    await page.getByText(/^Moved to .*music$/).waitFor()
    const path = join(agent.downloads, 'music/song.bin')
    // Corrupt the second half of the file.
    writeFileSync(path, Buffer.concat([readFileSync(path).subarray(0, 1 << 17), Buffer.alloc(1 << 17)]))
    await page.getByRole('button', { name: 'Verify' }).click()
    await page.getByText('50 % of 262 kB').waitFor()
    return 'half of song.bin was wrong'
  },
}

export const pastedOrDropped: Scenario = {
  name: 'what is pasted or dropped on any screen waits to be added; the list is where it was left',
  async play(world: World) {
    const agent = await world.agent('handed')
    const magnet = (digit: string): string => `magnet:?xt=urn:btih:${digit.repeat(40)}&dn=Number ${digit}`
    for (const digit of '123456789abc') await agent.tell('add', magnet(digit))
    const page = await world.page(agent, PHONE)
    await page.getByRole('link', { name: 'Number c' }).waitFor()
    const top = "document.querySelector('.scrolls').scrollTop"
    await page.evaluate(`${top} = 300`)
    await page.getByRole('link', { name: 'Number 7' }).click()
    await page.getByRole('link', { name: 'Peers' }).click()
    await page.getByRole('link', { name: 'Back' }).click()
    await page.getByRole('link', { name: 'Number 7' }).waitFor()
    if ((await page.evaluate(top)) !== 300) throw new Error(`the list is at ${await page.evaluate(top)}`)
    await page.reload()
    await page.getByRole('link', { name: 'Number 7' }).waitFor()
    if ((await page.evaluate(top)) !== 300) throw new Error('after a reload the list is elsewhere')
    await page.evaluate(`{
      const clipboardData = new DataTransfer()
      clipboardData.setData('text', ${JSON.stringify(magnet('d'))})
      document.body.dispatchEvent(new ClipboardEvent('paste', { clipboardData, bubbles: true }))
    }`)
    await page.getByLabel(/Magnet link/).waitFor()
    if ((await page.getByLabel(/Magnet link/).inputValue()) !== magnet('d')) throw new Error('another link')
    await page.evaluate(`{
      const dataTransfer = new DataTransfer()
      dataTransfer.items.add(new File(['d'], 'a.torrent'))
      document.body.dispatchEvent(new DragEvent('drop', { dataTransfer, bubbles: true }))
    }`)
    await page.getByText('1 .torrent file').waitFor()
    return 'a link and a file'
  },
}

/** Uploads a .torrent file above the limit, which must be rejected by name, and then one of 4 MB. */
export async function uploadLarge(page: Page, folder: string): Promise<void> {
  const count = 200_000
  const info = {
    name: 'large.iso',
    length: count * 2 ** 14,
    'piece length': 2 ** 14,
    pieces: new Uint8Array(count * 20),
  }
  const upload = async (name: string, bytes: Uint8Array): Promise<void> => {
    writeFileSync(join(folder, name), bytes)
    await page.locator('form.add input[type=file]').setInputFiles(join(folder, name))
  }
  await page.getByRole('link', { name: 'Add' }).click()
  await upload('film.mkv', new Uint8Array(32 * 2 ** 20 + 1))
  await page.getByRole('alert').getByText('film.mkv: A .torrent file can be at most 32 MiB').waitFor()
  await upload('large.torrent', encode({ info }))
  await page.getByRole('heading', { name: 'large.iso' }).waitFor()
}

export const large: Scenario = {
  name: 'a large .torrent file is uploaded, and one above the limit is rejected',
  async play(world: World) {
    const agent = await world.agent('large')
    await uploadLarge(await world.page(agent, PHONE), agent.downloads)
    return 'large.iso'
  },
}
