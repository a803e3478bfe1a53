// Tests pairing devices with agents, directly and through the relay of a tracker cluster.

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from '@playwright/test'
import { type Agent, startCluster } from './support/agent.ts'
import { test } from './support/test.ts'
import { DESKTOP, PHONE } from './support/testbed.ts'
import { uploadLargeTorrent } from './support/upload.ts'

/** Large enough that the file takes more than one `read` chunk. */
const TEST_FILE_LINE_COUNT = 20_000

async function publishTestFile(agent: Agent, name: string): Promise<void> {
  writeFileSync(join(agent.downloads, name), name.repeat(TEST_FILE_LINE_COUNT))
  await agent.publish(join(agent.downloads, name))
}

const createPairingOffer = async (agent: Agent): Promise<{ relayed: string; code: string }> =>
  JSON.parse(await agent.run('pair', '--json'))

test('pairs a device by a single-use URL or code, and locks out a revoked device at once', async ({
  testbed,
}) => {
  const agent = await testbed.startAgent()
  await agent.publishRandom('mine.bin', 1 << 18)
  const offer = JSON.parse(await agent.run('pair', '--json')) as { address: string; code: string }
  const phone = await (await testbed.newBrowserContext(PHONE)).newPage()
  await phone.goto(offer.address)
  await expect(phone.getByText('mine.bin')).toBeVisible()
  expect(phone.url()).not.toContain(offer.code)
  // Reuse the same URL in another browser, and then type in a new code.
  const other = await (await testbed.newBrowserContext(DESKTOP)).newPage()
  await other.goto(offer.address)
  await expect(other.getByRole('alert').getByText('already been used')).toBeVisible()
  const { code } = JSON.parse(await agent.run('pair', '--json')) as { code: string }
  await other.getByLabel('Code').fill(`${code.slice(0, 4)} ${code.slice(4).toLowerCase()}`)
  await other.getByRole('button', { name: 'Connect' }).click()
  await expect(other.getByText('mine.bin')).toBeVisible()
  await other.getByRole('link', { name: 'Settings' }).click()
  const [lost] = JSON.parse(await agent.run('devices', '--json')) as { name: string }[]
  await other.getByRole('button', { name: `Revoke: ${lost!.name}`, exact: true }).click()
  await other.getByRole('dialog').getByRole('button', { name: 'Revoke' }).click()
  await expect(phone.getByText('This device was revoked')).toBeVisible()
  await phone.reload()
  await expect(phone.getByText('This device was revoked')).toBeVisible()
  expect(await phone.getByText('mine.bin').count()).toBe(0)
})

test('pairs with a second agent from the settings, and remembers it', async ({ testbed }) => {
  const [home, away] = [await testbed.startAgent('home'), await testbed.startAgent('away')]
  await away.publishRandom('remote.bin', 1 << 18)
  const page = await testbed.openPage(home.url, PHONE)
  await page.getByRole('link', { name: 'Settings' }).click()
  const { address } = JSON.parse(await away.run('pair', '--json')) as { address: string }
  await page.getByLabel('Agent URL').fill(address)
  await page.getByRole('button', { name: 'Open' }).click()
  await expect(page.getByText('remote.bin')).toBeVisible()
  await page.goto(`${home.origin}/#/settings`)
  await page.getByRole('link', { name: new URL(away.origin).host }).click()
  await expect(page.getByText('remote.bin')).toBeVisible()
})

test('reaches two agents through any replica, and reconnects when their replica is killed', async ({
  testbed,
}) => {
  test.slow()
  const { agent, httpPorts, pids } = await startCluster(testbed, { SKEP_RELAY_AGENTS: 'anyone' })
  const [first, second] = [...httpPorts.values()]
  const relays = [...httpPorts.values()].map((port) => `http://127.0.0.1:${port}`).join()
  const [home, work] = await Promise.all(
    ['home', 'work'].map((name) => testbed.startAgent(name, ['--relay', relays, '--name', name])),
  )
  await Promise.all([publishTestFile(home!, 'one.bin'), publishTestFile(work!, 'two.bin')])
  const page = await (await testbed.newBrowserContext(PHONE)).newPage()
  // Pair by the QR code's URL, through a different replica than the one the agents are connected to.
  await page.goto((await createPairingOffer(home!)).relayed.replace(`:${first}/`, `:${second}/`))
  await expect(page.getByText('one.bin')).toBeVisible()
  await uploadLargeTorrent(page, home!.downloads)
  await page.evaluate("location.hash = '#/'")
  // Pair by code alone, trying a wrong one first.
  await page.getByRole('link', { name: 'Settings' }).click()
  const { code } = await createPairingOffer(work!)
  const enter = async (text: string): Promise<void> => {
    await page.getByLabel('Agent URL').fill(text)
    await page.getByRole('button', { name: 'Open' }).click()
  }
  await enter(`${code.slice(0, 2)}${code[2] === '7' ? '8' : '7'}${code.slice(3)}`)
  await expect(page.getByRole('alert').getByText('Invalid code')).toBeVisible()
  await enter(code)
  await expect(page.getByText('two.bin')).toBeVisible()
  // The combined list shows each torrent with its agent.
  await page.getByRole('link', { name: 'work' }).click()
  const row = (name: string, agent: string) =>
    page.getByRole('listitem').filter({ hasText: name }).filter({ hasText: agent })
  await expect(row('one.bin', 'home')).toBeVisible()
  await expect(row('two.bin', 'work')).toBeVisible()
  // Files are downloaded through the relay too.
  await row('two.bin', 'work').getByRole('link').click()
  await page.getByRole('button', { name: 'Save: two.bin' }).click()
  const saved = page.waitForEvent('download')
  await page.getByRole('dialog').getByRole('link', { name: 'Save' }).click()
  expect(readFileSync(await (await saved).path(), 'utf8')).toBe('two.bin'.repeat(TEST_FILE_LINE_COUNT))
  await page.getByRole('button', { name: 'Close' }).click()
  await page.getByRole('link', { name: 'work' }).click()
  await expect(row('two.bin', 'work')).toBeVisible()
  process.kill([...pids.values()][0]!, 'SIGKILL')
  await publishTestFile(home!, 'three.bin')
  await expect(row('three.bin', 'home')).toBeVisible()
  await page.getByRole('button', { name: 'Pause: three.bin, home' }).click()
  await expect(page.getByRole('button', { name: 'Resume: three.bin, home' })).toBeVisible()
  await row('three.bin', 'home').getByRole('link').click()
  await expect(page.getByRole('heading', { name: 'three.bin' })).toBeVisible()
  // The cluster's local agent proxies its web UI to the relayed agents.
  const local = await testbed.openPage(agent.url, PHONE)
  await local.getByRole('link', { name: 'Settings' }).click()
  await local.getByLabel('Agent URL').fill((await createPairingOffer(work!)).relayed)
  await local.getByRole('button', { name: 'Open' }).click()
  await expect(local.getByText('two.bin')).toBeVisible()
})
