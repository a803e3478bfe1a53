// End-to-end scenarios for the web UI. Elements are located by accessible name and role, as a user would find
// them.

import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { until } from '../../testing/harness/wait.ts'
import { leaderKilled, trackerPage } from './cluster.ts'
import { assertNoOverflow, checkAccessibility } from './heard.ts'
import { launched, mediaPlayedAndSaved, shared } from './installed.ts'
import { large, moved, pastedOrDropped, slowed, torrentCreated } from './making.ts'
import { notified, saved, sorted } from './notices.ts'
import { relayed } from './relayed.ts'
import { replicaStopped } from './setup.ts'
import { crossed, frozen, gap, renewed, twoTabs } from './steady.ts'
import { DESKTOP, PHONE, published, type Scenario } from './world.ts'

const arrives: Scenario = {
  name: 'a magnet link that another agent seeds arrives, seen on a phone',
  async play(world) {
    const [there, here] = [await world.agent('there'), await world.agent('here')]
    const magnet = await published(there, 'film.bin')
    const page = await world.page(here, PHONE)
    await page.getByRole('link', { name: 'Add' }).click()
    await page.getByLabel(/Magnet link/).fill(magnet)
    await page.getByRole('button', { name: 'Download' }).click()
    await page.getByRole('heading', { name: 'film.bin' }).waitFor()
    await page.getByText('Seeding').waitFor()
    if (((await page.evaluate('location.href')) as string).includes('token'))
      throw new Error('the address keeps the token')
    return 'film.bin, 4 MB'
  },
}

const pasted: Scenario = {
  name: 'several pasted links are added, and failures of a link and of a web seed are shown',
  async play(world) {
    const there = await world.agent('there')
    // The other agent's control port stands in for a web server without the file.
    const here = await world.agent('here', ['--tracker', there.control])
    await published(there, 'film.bin')
    await there.tell('export', 'film.bin', join(there.folder, 'film.torrent'))
    const { infoHash } = JSON.parse(await here.tell('add', '--json', join(there.folder, 'film.torrent')))
    const page = await world.page(here, PHONE)
    await page.getByRole('link', { name: 'Add' }).click()
    const field = page.getByLabel(/Magnet link/)
    await field.fill(
      `${'1'.repeat(40)}\nmagnet:?dn=broken\nmagnet:?xt=urn:btih:${infoHash}&ws=${there.control}/gone.bin`,
    )
    await page.getByRole('button', { name: 'Download' }).click()
    await page.getByText(/Added 2 of 3.*magnet:\?dn=broken/s).waitFor()
    if ((await field.inputValue()) !== 'magnet:?dn=broken') throw new Error('the invalid link is not kept')
    await page.evaluate(`location.hash = '#/torrent/${infoHash}/trackers'`)
    await page.getByText('1 file failed').waitFor()
    await page.getByText('HTTP status 404').waitFor()
    return '2 of 3 added'
  },
}

const offline: Scenario = {
  name: 'without the agent the last state is shown, and what was tapped takes effect once it is back',
  async play(world) {
    const agent = await world.agent('tunnel')
    await published(agent, 'song.bin', 1 << 20)
    const page = await world.page(agent, PHONE)
    const pause = page.getByRole('button', { name: 'Pause: song.bin' })
    await pause.waitFor()
    await until('the page works offline', 30_000, () =>
      page.evaluate<true | undefined>(
        'navigator.serviceWorker.controller || navigator.serviceWorker.ready.then(() => true)',
      ),
    )
    agent.kill()
    await page.getByText('No connection to the agent').waitFor()
    await pause.click()
    await page.getByText('Waiting for the agent').waitFor()
    // Reload while offline: the service worker serves the app, and the outbox restores the command.
    await page.reload()
    await page.getByText('song.bin').waitFor()
    await page.getByText(/Last updated/).waitFor()
    await agent.start()
    await page.getByRole('button', { name: 'Resume: song.bin' }).waitFor()
    const [row] = JSON.parse(await agent.tell('list', '--json')) as { state: string }[]
    if (row?.state !== 'paused') throw new Error(`the agent has it ${row?.state}`)
    return 'paused in the tunnel, done after it'
  },
}

const names: Scenario = {
  name: 'hostile names are text, and make no page wider',
  async play(world) {
    const agent = await world.agent('names')
    const evil = ['<img src=x onerror=alert(1)>', '\u202egnp.exe', 'a'.repeat(300), '"><script>x</script>']
    for (const [i, name] of evil.entries())
      await agent.tell(
        'add',
        `magnet:?xt=urn:btih:${String(i + 1).repeat(40)}&dn=${encodeURIComponent(name)}`,
      )
    const page = await world.page(agent, PHONE)
    await page.getByText('<img src=x onerror=alert(1)>').waitFor()
    if ((await page.locator('main img, main script').count()) > 0) throw new Error('a name became an element')
    await assertNoOverflow(page)
    return `${evil.length} names`
  },
}

const accessible: Scenario = {
  name: 'every screen passes axe (WCAG 2.2 AA), in both themes, on phone and desktop',
  async play(world) {
    const agent = await world.agent('heard')
    await published(agent, 'one.mp3', 1 << 20)
    return await checkAccessibility(world, agent, async (page) => {
      await page.getByText('one.mp3').waitFor()
      const torrent = await page.getByRole('link', { name: /one.mp3/ }).getAttribute('href')
      const parts = ['peers', 'trackers', 'log', 'options'].map((part) => `${torrent}/${part}`)
      return ['#/transfers', '#/add/', '#/publish', '#/settings', '#/agents', torrent!, ...parts]
    })
  },
}

const devices: Scenario = {
  name: 'a phone comes in by the printed address, once, and a lost one is out at once',
  async play(world) {
    const agent = await world.agent('devices')
    await published(agent, 'mine.bin', 1 << 18)
    const offer = JSON.parse(await agent.tell('pair', '--json')) as { address: string; code: string }
    const phone = await (await world.context(PHONE)).newPage()
    await phone.goto(offer.address)
    await phone.getByText('mine.bin').waitFor()
    if (phone.url().includes(offer.code)) throw new Error('the address keeps the code')
    // Reuse the same URL in another browser, and then type in a new code.
    const other = await (await world.context(DESKTOP)).newPage()
    await other.goto(offer.address)
    await other.getByRole('alert').getByText('already been used').waitFor()
    const { code } = JSON.parse(await agent.tell('pair', '--json')) as { code: string }
    await other.getByLabel('Code').fill(`${code.slice(0, 4)} ${code.slice(4).toLowerCase()}`)
    await other.getByRole('button', { name: 'Connect' }).click()
    await other.getByText('mine.bin').waitFor()
    await other.getByRole('link', { name: 'Settings' }).click()
    const [lost] = JSON.parse(await agent.tell('devices', '--json')) as { name: string }[]
    await other.getByRole('button', { name: `Revoke: ${lost!.name}`, exact: true }).click()
    await other.getByRole('dialog').getByRole('button', { name: 'Revoke' }).click()
    await phone.getByText('This device was revoked').waitFor()
    await phone.reload()
    await phone.getByText('This device was revoked').waitFor()
    if ((await phone.getByText('mine.bin').count()) > 0) throw new Error('a lost phone still shows torrents')
    return `${lost!.name} came and went`
  },
}

const another: Scenario = {
  name: 'from the page of one agent another one is paired, and found again',
  async play(world) {
    const [home, away] = [await world.agent('home'), await world.agent('away')]
    await published(away, 'there.bin', 1 << 18)
    const page = await world.page(home, PHONE)
    await page.getByRole('link', { name: 'Settings' }).click()
    const { address } = JSON.parse(await away.tell('pair', '--json')) as { address: string }
    await page.getByLabel('Agent URL').fill(address)
    await page.getByRole('button', { name: 'Open' }).click()
    await page.getByText('there.bin').waitFor()
    await page.goto(`${home.control}/#/settings`)
    await page.getByRole('link', { name: new URL(away.control).host }).click()
    await page.getByText('there.bin').waitFor()
    return away.control
  },
}

const refused: Scenario = {
  name: 'where the agent’s disk refuses its settings, those of the page are there',
  async play(world) {
    const agent = await world.agent('refused')
    const path = join(agent.folder, 'data/settings.json')
    rmSync(path, { force: true })
    // A directory at this path makes saving fail.
    mkdirSync(path)
    const page = await world.page(agent, PHONE)
    await page.getByRole('link', { name: 'Settings' }).click()
    const why = await page.getByText(/^Failed: /).textContent()
    await page.getByLabel('Language').selectOption('Español')
    await page.getByRole('heading', { name: 'Ajustes' }).waitFor()
    return why!.split(',')[0]!
  },
}

const undone: Scenario = {
  name: 'what is removed can be taken back for ten seconds',
  async play(world) {
    const agent = await world.agent('undone')
    await published(agent, 'kept.bin', 1 << 18)
    const page = await world.page(agent, DESKTOP)
    await page.getByText('kept.bin').click()
    await page.getByRole('button', { name: 'Remove' }).click()
    await page.getByRole('dialog').getByRole('button', { name: 'Remove' }).click()
    await page.getByRole('button', { name: 'Undo' }).click()
    await page.getByRole('button', { name: 'Pause: kept.bin' }).click()
    await page.getByRole('button', { name: 'Resume: kept.bin' }).waitFor()
    return 'it is still there'
  },
}

const kept: Scenario = {
  name: "a download avoids the user's file, and removing it says which files stay",
  async play(world) {
    const [seeder, agent] = [await world.agent('kept-seeder'), await world.agent('kept')]
    const path = (name: string): string => join(agent.downloads, name)
    writeFileSync(path('film.mkv'), 'another film')
    await agent.tell('add', await published(seeder, 'film.mkv', 1 << 16), '--wait')
    for (const name of ['own.bin', 'unwanted.bin']) await published(agent, name, 1 << 16)
    const page = await world.page(agent, PHONE)
    const dialog = page.getByRole('dialog')
    await page.getByText('film.mkv').click()
    await page.getByText('Saved as film (2).mkv').waitFor()
    await page.goBack()
    for (const name of ['unwanted.bin', 'own.bin']) {
      await page.getByRole('list').getByText(name).click()
      await page.getByRole('button', { name: 'Remove' }).click()
      await dialog.getByLabel('Also delete downloaded files').check()
      if (name === 'unwanted.bin') await dialog.getByLabel('Include files that Skep did not download').check()
      await dialog.getByRole('button', { name: 'Remove' }).click()
    }
    await dialog.getByRole('heading', { name: '1 file was left in place' }).waitFor()
    await dialog.getByText(path('own.bin')).waitFor()
    const reason = await dialog.getByRole('heading', { level: 3 }).textContent()
    await dialog.getByRole('button', { name: 'Close' }).click()
    if (!existsSync(path('own.bin')) || existsSync(path('unwanted.bin')))
      throw new Error('the wrong file stayed')
    return reason!
  },
}

const several: Scenario = {
  name: 'several torrents are marked and paused at once, beside the one that is looked at',
  async play(world) {
    const agent = await world.agent('several')
    for (const name of ['one.bin', 'two.bin', 'three.bin']) await published(agent, name, 1 << 16)
    const page = await world.page(agent, DESKTOP)
    await page.getByRole('link', { name: /one.bin/ }).click()
    await page.getByRole('heading', { name: 'one.bin' }).waitFor()
    await page.getByRole('link', { name: /three.bin/ }).focus()
    await page.keyboard.press('ArrowDown')
    await page.keyboard.press('Control+Enter')
    await page.getByRole('checkbox', { name: 'three.bin' }).check()
    await page.getByRole('region', { name: 'Select torrents' }).getByRole('button', { name: 'Pause' }).click()
    await page.getByRole('button', { name: 'Close' }).click()
    await page.getByRole('button', { name: 'Resume: two.bin' }).waitFor()
    await page.getByRole('button', { name: 'Resume: three.bin' }).waitFor()
    await page.getByRole('button', { name: 'Pause: one.bin' }).waitFor()
    return 'two of three'
  },
}

export const SCENARIOS: readonly Scenario[] = [
  leaderKilled,
  trackerPage,
  relayed,
  replicaStopped,
  arrives,
  pasted,
  devices,
  another,
  offline,
  torrentCreated,
  large,
  slowed,
  moved,
  pastedOrDropped,
  twoTabs,
  gap,
  frozen,
  crossed,
  renewed,
  names,
  undone,
  kept,
  refused,
  several,
  notified,
  sorted,
  saved,
  launched,
  shared,
  mediaPlayedAndSaved,
  accessible,
]
