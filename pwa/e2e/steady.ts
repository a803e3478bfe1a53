// Resilience scenarios: lost or delayed messages, two tabs, and a web UI upgrade.

import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { FromAgent } from '@skep/wire/agent/control.ts'
import { CONTROL_PATH } from '@skep/wire/agent/control-socket.ts'
import type { Page, WebSocketRoute } from 'playwright-core'
import { until } from '../../testing/harness/wait.ts'
import { UiProxy } from './door.ts'
import { type Agent, DESKTOP, PHONE, published, type Scenario, type World } from './world.ts'

const PATCHES = new RegExp(`${CONTROL_PATH}$`)

async function stateOf(agent: Agent): Promise<string> {
  const [row] = JSON.parse(await agent.tell('list', '--json')) as { state: string }[]
  return row?.state ?? 'gone'
}

export const gap: Scenario = {
  name: 'a patch that is lost is noticed by the next one, and the whole state asked for',
  async play(world) {
    const agent = await world.agent('gap')
    for (const name of ['one.bin', 'two.bin']) await published(agent, name, 1 << 16)
    const page = await (await world.context(PHONE)).newPage()
    let [lost, asked] = [0, 0]
    await page.routeWebSocket(PATCHES, (socket) => {
      const server = socket.connectToServer()
      socket.onMessage((text) => {
        if (/"subscribe"/.test(String(text))) asked++
        server.send(text)
      })
      server.onMessage((text) => {
        const message = JSON.parse(String(text)) as FromAgent
        if (message.kind === 'patch' && /"paused"/.test(String(text)) && lost === 0) lost++
        else socket.send(text)
      })
    })
    await page.goto(agent.address)
    await page.getByRole('button', { name: 'Pause: two.bin' }).waitFor()
    await agent.tell('pause', 'one.bin')
    await until('the patch is lost', 10_000, async () => (lost > 0 ? true : undefined))
    await agent.tell('pause', 'two.bin')
    await page.getByRole('button', { name: 'Resume: two.bin' }).waitFor()
    await page.getByRole('button', { name: 'Resume: one.bin' }).waitFor()
    if (asked !== 2) throw new Error(`the state was asked for ${asked} times`)
    return 'both torrents as the agent has them'
  },
}

export const frozen: Scenario = {
  name: 'a socket that freezes is noticed; what was tapped meanwhile takes effect once, though it comes twice',
  async play(world) {
    const agent = await world.agent('frozen')
    await published(agent, 'song.bin', 1 << 16)
    const page = await (await world.context(PHONE)).newPage()
    await page.clock.install()
    const delayed: { server: WebSocketRoute; text: string | Buffer }[] = []
    let isFrozen = false
    let sockets = 0
    await page.routeWebSocket(PATCHES, (socket) => {
      const isFirst = ++sockets === 1
      const server = socket.connectToServer()
      const hold = (): boolean => isFirst && isFrozen
      socket.onMessage((text) => void (hold() ? delayed.push({ server, text }) : server.send(text)))
      server.onMessage((text) => void (hold() || socket.send(text)))
      // A frozen connection does not propagate the close either.
      socket.onClose(
        (code, reason) => void (hold() || server.close({ code: code ?? 1000, reason: reason ?? '' })),
      )
    })
    await page.goto(agent.address)
    const pause = page.getByRole('button', { name: 'Pause: song.bin' })
    await pause.waitFor()
    isFrozen = true
    await pause.click()
    await page.clock.runFor(25_000)
    const resume = page.getByRole('button', { name: 'Resume: song.bin' })
    await resume.waitFor()
    await resume.click()
    await pause.waitFor()
    // Now deliver the first socket's delayed messages. The pause has already been applied and reverted.
    for (const { server, text } of delayed) server.send(text)
    await agent.tell('list')
    if ((await stateOf(agent)) !== 'seeding') throw new Error('a late word paused it again')
    return `${delayed.length} late words, ${sockets} sockets`
  },
}

export const twoTabs: Scenario = {
  name: 'two windows show the same, and what one takes back the other does not do',
  async play(world) {
    const agent = await world.agent('tabs')
    await published(agent, 'kept.bin', 1 << 16)
    const context = await world.context(DESKTOP)
    const first = await context.newPage()
    await first.goto(agent.address)
    await first.getByRole('link', { name: /kept.bin/ }).click()
    await first.getByRole('button', { name: 'Remove' }).click()
    await first.getByLabel('Also delete downloaded files').check()
    await first.getByRole('dialog').getByRole('button', { name: 'Remove' }).click()
    const second = await context.newPage()
    await second.clock.install()
    await second.goto(agent.control)
    await second.getByText('kept.bin').waitFor()
    await first.getByRole('button', { name: 'Undo' }).click()
    await second.clock.runFor(11_000)
    await second.getByRole('button', { name: 'Pause: kept.bin' }).click()
    await first.getByRole('button', { name: 'Resume: kept.bin' }).waitFor()
    readFileSync(join(agent.downloads, 'kept.bin'))
    return 'it is still there, with its file'
  },
}

export const crossed: Scenario = {
  name: 'what was tapped in a tunnel, and cannot be done any more, is told',
  async play(world) {
    const agent = await world.agent('crossed')
    await published(agent, 'gone.bin', 1 << 16)
    const page = await world.page(agent, PHONE)
    const pause = page.getByRole('button', { name: 'Pause: gone.bin' })
    await pause.waitFor()
    await page.context().setOffline(true)
    await pause.click()
    await agent.tell('remove', 'gone.bin')
    await page.context().setOffline(false)
    const told = page.getByRole('status').filter({ hasText: 'Failed' })
    await told.waitFor()
    return `"${await told.textContent()}"`
  },
}

export const renewed: Scenario = {
  name: 'a newer page waits while this one is in use, comes when nobody looks, and shows the same screen',
  async play(world) {
    const agent = await world.agent('renewed')
    await published(agent, 'long.bin', 1 << 16)
    const proxy = new UiProxy(agent.control)
    world.ends.push(async () => proxy.close())
    const origin = await proxy.open()
    const page = await world.page({ address: agent.address.replace(agent.control, origin) }, PHONE)
    await page.getByRole('link', { name: /long.bin/ }).click()
    await page.evaluate('navigator.serviceWorker.ready.then(() => true)')
    await page.reload()
    await page.getByRole('link', { name: 'Peers' }).click()
    proxy.serve(newer(world))
    await page.evaluate('navigator.serviceWorker.ready.then((it) => it.update()).then(() => true)')
    await until('the newer page waits', 20_000, async () =>
      (await page.evaluate('navigator.serviceWorker.ready.then((it) => it.waiting !== null)'))
        ? true
        : undefined,
    )
    await page.getByRole('link', { name: 'Options' }).click()
    await page.getByText('Folder').waitFor()
    if ((await page.title()) !== 'Skep') throw new Error('it came while somebody looked')
    await setVisibility(page, 'hidden')
    await until('the newer page is there', 20_000, async () =>
      (await page.title().catch(() => '')) === 'Skep, newer' ? true : undefined,
    )
    await page.getByText('Folder').waitFor()
    return 'the options of long.bin before and after'
  },
}

const setVisibility = (page: Page, state: 'hidden' | 'visible'): Promise<void> =>
  page.evaluate(`{
    Object.defineProperty(document, 'visibilityState', { value: '${state}', configurable: true })
    document.dispatchEvent(new Event('visibilitychange'))
  }`)

/** Copies the built web UI with a different title, to simulate a new version. */
function newer(world: World): string {
  const folder = join(world.folder, 'newer')
  cpSync(join(import.meta.dirname, '../built'), folder, { recursive: true })
  const index = join(folder, 'index.html')
  writeFileSync(index, readFileSync(index, 'utf8').replace('<title>Skep<', '<title>Skep, newer<'))
  return folder
}
