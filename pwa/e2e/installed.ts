// Scenarios for the installed PWA, driven through the Chrome DevTools Protocol.

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type BrowserContext, chromium, type Page } from 'playwright-core'
import { chromium as installed } from '../../e2e/services/install.ts'
import { until } from '../../testing/harness/wait.ts'
import { type Agent, DESKTOP, PHONE, published, type Scenario, type World } from './world.ts'

/** Opens the web UI in a persistent browser profile, which installing an app requires. */
async function profile(world: World, agent: Agent): Promise<{ context: BrowserContext; page: Page }> {
  const context = await chromium.launchPersistentContext(join(world.folder, 'profile'), {
    ...DESKTOP,
    executablePath: installed(),
    args: ['--disable-gpu'],
  })
  world.ends.push(() => context.close())
  const page = context.pages()[0]!
  await page.goto(agent.address)
  await page.evaluate('navigator.serviceWorker.ready.then(() => true)')
  return { context, page }
}

/** Has the agent create a .torrent file and returns its path. */
async function torrentFile(world: World, agent: Agent): Promise<string> {
  const path = join(agent.downloads, 'letter.txt')
  writeFileSync(path, 'Dear bees')
  const output = await agent.tell('publish', path, '--json')
  const created = JSON.parse(output) as { torrent: string }
  const copy = join(world.folder, 'letter.torrent')
  writeFileSync(copy, readFileSync(created.torrent))
  return copy
}

export const launched: Scenario = {
  name: 'installed as an app, it is launched with a magnet link and with a .torrent file',
  async play(world) {
    const agent = await world.agent('launched')
    const file = await torrentFile(world, agent)
    const { context, page } = await profile(world, agent)
    const session = await context.newCDPSession(page)
    const { installabilityErrors } = await session.send('Page.getInstallabilityErrors')
    if (installabilityErrors.length > 0) throw new Error(JSON.stringify(installabilityErrors))
    const system = await context.browser()!.newBrowserCDPSession()
    const manifestId = `${agent.control}/`
    await system.send('PWA.install', { manifestId, installUrlOrBundleUrl: manifestId })
    await system.send('PWA.changeAppUserSettings', { manifestId, displayMode: 'standalone' })
    const magnet = `magnet:?xt=urn:btih:${'7'.repeat(40)}&dn=a b`
    const opened = context.waitForEvent('page')
    await system.send('PWA.launch', { manifestId, url: `${manifestId}?add=${encodeURIComponent(magnet)}` })
    const app = await opened
    await until('the link waits to be added', 20_000, async () =>
      (await app.getByLabel(/Magnet link/).inputValue()) === magnet ? true : undefined,
    )
    await system.send('PWA.launchFilesInApp', { manifestId, files: [file] })
    await until('the file waits to be added', 20_000, async () => {
      for (const each of context.pages()) if (await each.getByText('1 .torrent file').isVisible()) return true
      return undefined
    })
    return 'no fault of the manifest; both wait on the screen for new torrents'
  },
}

export const mediaPlayedAndSaved: Scenario = {
  name: 'a song is opened in a player and saved by the agent’s own address, which the page’s worker leaves alone',
  async play(world) {
    const agent = await world.agent('songs')
    await published(agent, 'song.wav', 1 << 16)
    const page = await world.page(agent, PHONE)
    await page.evaluate('navigator.serviceWorker.ready.then(() => true)')
    await page.reload()
    await page.getByRole('link', { name: /song.wav/ }).click()
    await page.getByRole('button', { name: 'Play: song.wav' }).click()
    const opened = page.context().waitForEvent('page')
    await page.getByRole('link', { name: 'Open in a player' }).click()
    const player = await opened
    await player.waitForLoadState()
    const type = await player.evaluate<string>('document.contentType')
    if (!type.startsWith('audio/')) throw new Error(`${player.url()} is ${type}`)
    const saved = page.waitForEvent('download')
    await page.getByRole('dialog').getByRole('link', { name: 'Save' }).click()
    if (!readFileSync(await (await saved).path()).equals(readFileSync(join(agent.downloads, 'song.wav'))))
      throw new Error('another file was saved')
    await page.getByRole('button', { name: 'Close' }).click()
    // The agent cannot serve files of a paused torrent.
    await page.getByRole('button', { name: 'Pause' }).click()
    await page.getByRole('button', { name: 'Play: song.wav' }).waitFor({ state: 'detached' })
    return type
  },
}

export const shared: Scenario = {
  name: 'what another app shares is there to be added',
  async play(world) {
    const agent = await world.agent('shared')
    const file = await torrentFile(world, agent)
    const page = await world.page(agent, PHONE)
    await page.evaluate('navigator.serviceWorker.ready.then(() => true)')
    await page.reload()
    await page.evaluate(`{
      const form = document.createElement('form')
      Object.assign(form, { action: '/share', method: 'post', enctype: 'multipart/form-data' })
      const input = document.createElement('input')
      Object.assign(input, { type: 'file', name: 'torrents', id: 'shared' })
      form.append(input)
      document.body.append(form)
    }`)
    await page.locator('#shared').setInputFiles(file)
    await page.evaluate(`document.querySelector('#shared').form.submit()`)
    await page.getByText('1 .torrent file').waitFor()
    await page.getByRole('button', { name: 'Download' }).click()
    await page.getByRole('heading', { name: 'letter.txt' }).waitFor()
    return 'letter.torrent'
  },
}
