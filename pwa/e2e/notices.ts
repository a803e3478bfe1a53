// Scenarios for push notifications (from a real agent through a local push service to the service worker),
// labels and the data saver.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { BrowserContext, Page } from 'playwright-core'
import { until } from '../../testing/harness/wait.ts'
import { pushService } from './push-service.ts'
import { PHONE, published, type Scenario, type World } from './world.ts'

/**
 * Returns a script that stubs `PushManager`, because Chromium would contact a push service on the Internet.
 */
const pushManagerStub = (subscription: object): string => `
  const place = ${JSON.stringify(subscription)}
  let subscription = null
  PushManager.prototype.subscribe = async (options) => {
    if (options.applicationServerKey.length !== 65) throw new TypeError('no key')
    return (subscription = { endpoint: place.endpoint, toJSON: () => place, unsubscribe: async () => { subscription = null } })
  }
  PushManager.prototype.getSubscription = async () => subscription`

/** Makes the web UI detect itself as an installed app, which Chromium cannot emulate. */
const AS_APP = `{
  const real = matchMedia
  window.matchMedia = (query) => (query.includes('display-mode') ? { matches: true } : real(query))
}`

async function installedPage(world: World, address: string, script: string): Promise<Page> {
  const context = await world.context(PHONE, { permissions: ['notifications'] })
  await context.addInitScript(AS_APP + script)
  const page = await context.newPage()
  await page.goto(address)
  await page.evaluate('navigator.serviceWorker.ready.then(() => true)')
  return page
}

/** Returns a function that delivers a push message to the service worker. */
async function deliverer(context: BrowserContext, page: Page): Promise<(data: string) => Promise<void>> {
  const session = await context.newCDPSession(page)
  const origin = new URL(page.url()).origin
  const known = new Promise<string>((resolve) =>
    session.on('ServiceWorker.workerRegistrationUpdated', ({ registrations }) => {
      const own = registrations.find(({ scopeURL, isDeleted }) => scopeURL === `${origin}/` && !isDeleted)
      if (own !== undefined) resolve(own.registrationId)
    }),
  )
  await session.send('ServiceWorker.enable')
  const registrationId = await known
  return async (data) =>
    void (await session.send('ServiceWorker.deliverPushMessage', { origin, registrationId, data }))
}

const shown = (page: Page, title: string): Promise<string> =>
  until(`a notification "${title}"`, 20_000, () =>
    page.evaluate<string | undefined>(`navigator.serviceWorker.ready.then(async (registration) =>
      (await registration.getNotifications()).find((each) => each.title === ${JSON.stringify(title)})?.body)`),
  )

export const notified: Scenario = {
  name: 'a download that is done comes as a notification, and a tap on it opens the torrent',
  async play(world) {
    const there = await world.agent('there')
    const service = await pushService(join(world.folder, 'ca.crt'))
    world.ends.push(async () => service.stop())
    const { endpoint } = service.place('localhost')
    const options = ['--ca', join(world.folder, 'ca.crt'), '--push-services', new URL(endpoint).origin]
    const here = await world.agent('here', options)
    const page = await installedPage(world, here.address, pushManagerStub(service.place('localhost')))
    const deliver = await deliverer(page.context(), page)
    await page.getByRole('link', { name: 'Settings' }).click()
    await page.getByLabel('Enable notifications on this device').check()
    await page.getByRole('button', { name: 'Send a test' }).click()
    await page.getByText('Test notification sent').waitFor()
    await deliver((await service.message(0)).text)
    await shown(page, 'Skep')

    await here.tell('add', await published(there, 'film.bin'))
    await deliver((await service.message(1)).text)
    const body = await shown(page, 'Download complete')
    if (body !== 'film.bin') throw new Error(`the notification says ${body}`)
    const [worker] = page.context().serviceWorkers()
    await worker!.evaluate(`registration.getNotifications().then((all) => dispatchEvent(
      new NotificationEvent('notificationclick', { notification: all.find((each) => each.body === 'film.bin') })))`)
    await page.getByRole('heading', { name: 'film.bin' }).waitFor()

    // The push service reports that the subscription is gone, so the agent must delete it.
    service.answers.status = 410
    await here.tell('add', await published(there, 'song.bin', 1 << 18))
    await service.message(2)
    await until('the browser is forgotten', 10_000, async () => {
      const stored = readFileSync(join(here.folder, 'data/push.json'), 'utf8')
      return stored.includes(endpoint) ? undefined : true
    })
    return 'encrypted, delivered, shown, tapped; forgotten after 410'
  },
}

export const sorted: Scenario = {
  name: 'labels are given, filter the list, and are taken away',
  async play(world) {
    const agent = await world.agent('sorted')
    for (const name of ['one.flac', 'two.iso']) await published(agent, name, 1 << 16)
    const page = await world.page(agent, PHONE)
    await page.getByRole('link', { name: /one.flac/ }).click()
    await page.getByRole('link', { name: 'Options' }).click()
    await page.getByLabel('New label').fill('music')
    await page.getByRole('button', { name: 'Add', exact: true }).click()
    await page.getByRole('button', { name: 'Remove label music' }).waitFor()
    await page.getByRole('link', { name: 'Transfers' }).click()
    await page.getByRole('button', { name: 'music' }).click()
    await page.getByText('two.iso').waitFor({ state: 'detached' })
    await page.getByText('one.flac').waitFor()
    const listed = await agent.tell('list', '--label', 'music', '--json')
    if (JSON.parse(listed).length !== 1) throw new Error(listed)
    await agent.tell('label', 'one.flac', '--remove', 'music')
    await page.getByText('two.iso').waitFor()
    return 'one of two'
  },
}

export const saved: Scenario = {
  name: 'with the data saver news come seldom, and all of them',
  async play(world) {
    const agent = await world.agent('saved')
    await published(agent, 'one.bin', 1 << 16)
    const page = await (await world.context(PHONE)).newPage()
    const frames: string[] = []
    page.on('websocket', (socket) => socket.on('framesent', ({ payload }) => frames.push(String(payload))))
    await page.goto(agent.address)
    await page.getByText('one.bin').waitFor()
    await page.getByRole('link', { name: 'Settings' }).click()
    await page.getByLabel('Data saver').check()
    await page.getByRole('link', { name: 'Transfers' }).click()
    await published(agent, 'two.bin', 1 << 16)
    await page.getByText('two.bin').waitFor()
    const subscriptions = (): string =>
      frames
        .filter((frame) => frame.includes('"subscribe"'))
        .map((frame) => (frame.includes('"sparing":true') ? 'few' : 'all'))
        .join()
    await page.reload()
    await until('few news are asked for', 10_000, async () =>
      subscriptions() === 'all,few,few' ? true : undefined,
    )
    return 'also after it was opened anew'
  },
}
