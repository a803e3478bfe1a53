// Tests push notifications, from a real agent through a local push service to the service worker.

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type BrowserContext, expect, type Page } from '@playwright/test'
import { createCertificateAuthority } from '@skep/runtime/tls/certificate-authority.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { startPushService } from '@skep/testing/push-service.ts'
import { readStateText } from '../../agent/storage/sim/state.ts'
import { openSettings } from './support/settings.ts'
import { test } from './support/test.ts'
import { PHONE, type Testbed } from './support/testbed.ts'

/**
 * Returns a script that stubs `PushManager`, because Chromium would contact a push service on the Internet.
 */
function pushManagerStub(subscription: object): string {
  return `
  const json = ${JSON.stringify(subscription)}
  let subscription = null
  PushManager.prototype.subscribe = async (options) => {
    if (options.applicationServerKey.length !== 65) throw new TypeError('no key')
    return (subscription = { endpoint: json.endpoint, toJSON: () => json, unsubscribe: async () => { subscription = null } })
  }
  PushManager.prototype.getSubscription = async () => subscription`
}

/** Makes the web UI detect itself as an installed app, which Chromium cannot emulate. */
const INSTALLED_APP_STUB = `{
  const real = matchMedia
  window.matchMedia = (query) => (query.includes('display-mode') ? { matches: true } : real(query))
}`

async function openAsInstalledApp(testbed: Testbed, url: string, script: string): Promise<Page> {
  const context = await testbed.newBrowserContext(PHONE, { permissions: ['notifications'] })
  await context.addInitScript(INSTALLED_APP_STUB + script)
  const page = await context.newPage()
  await page.goto(url)
  await page.evaluate('navigator.serviceWorker.ready.then(() => true)')
  return page
}

/**
 * Sets `self.shown` in the service worker to a promise that settles like its next `showNotification` call.
 */
const WATCH_NEXT_NOTIFICATION = `void (self.shown = new Promise((resolve) => {
  registration.showNotification = (...args) => {
    delete registration.showNotification
    const result = registration.showNotification(...args)
    resolve(result)
    return result
  }
}))`

/**
 * Returns a function that delivers a push message to the service worker, and waits until the worker has shown
 * a notification. Calling `getNotifications` earlier would race with `showNotification`.
 */
async function createPushSender(
  context: BrowserContext,
  page: Page,
): Promise<(data: string) => Promise<void>> {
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
  const [worker] = context.serviceWorkers()
  return async (data) => {
    await worker!.evaluate(WATCH_NEXT_NOTIFICATION)
    await session.send('ServiceWorker.deliverPushMessage', { origin, registrationId, data })
    await worker!.evaluate('self.shown')
  }
}

/** Waits for a notification with this title, and returns its body. */
function notificationBody(page: Page, title: string): Promise<string> {
  return until(`a notification "${title}"`, 20_000, () =>
    page.evaluate<string | undefined>(`navigator.serviceWorker.ready.then(async (registration) =>
      (await registration.getNotifications()).find((each) => each.title === ${JSON.stringify(title)})?.body)`),
  )
}

test('notifies of a completed download, opens the torrent on a click and deletes an expired subscription', async ({
  testbed,
}) => {
  const seeder = await testbed.startAgent('seeder')
  const authority = createCertificateAuthority('push test', 2)
  writeFileSync(join(testbed.folder, 'ca.crt'), authority.pair.cert)
  const service = await startPushService(authority.issue({ names: ['localhost'], days: 1 }))
  testbed.defer(() => service.stop())
  const { endpoint } = service.subscription('localhost')
  const options = ['--ca', join(testbed.folder, 'ca.crt'), '--push-services', new URL(endpoint).origin]
  const agent = await testbed.startAgent('agent', options)
  const page = await openAsInstalledApp(
    testbed,
    agent.url,
    pushManagerStub(service.subscription('localhost')),
  )
  const deliver = await createPushSender(page.context(), page)
  await openSettings(page, 'App')
  await page.getByLabel('Enable notifications on this device').check()
  await page.getByRole('button', { name: 'Send a test' }).click()
  await expect(page.getByText('Test notification sent')).toBeVisible()
  await deliver((await service.message(0)).text)
  await notificationBody(page, 'Skep')

  await agent.run('add', await seeder.publishRandom('film.bin'))
  await deliver((await service.message(1)).text)
  expect(await notificationBody(page, 'Download complete')).toBe('film.bin')
  const [worker] = page.context().serviceWorkers()
  await worker!.evaluate(`registration.getNotifications().then((all) => dispatchEvent(
      new NotificationEvent('notificationclick', { notification: all.find((each) => each.body === 'film.bin') })))`)
  await expect(page.getByRole('heading', { name: 'film.bin' })).toBeVisible()

  // The push service reports that the subscription is gone, so the agent must delete it.
  service.nextResponse.status = 410
  await agent.run('add', await seeder.publishRandom('song.bin', 1 << 18))
  await service.message(2)
  await expect.poll(() => readStateText(join(agent.dataDir, 'state.db'), 'push')).not.toContain(endpoint)
})
