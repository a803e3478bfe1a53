// Scenario for agents without an open port, which are reached through a tracker cluster's relay.

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { startCluster } from './cluster.ts'
import { uploadLarge } from './making.ts'
import { type Agent, PHONE, type Scenario } from './world.ts'

/** Large enough that the file takes more than one `read` chunk. */
const LINES = 20_000

async function publish(agent: Agent, name: string): Promise<void> {
  writeFileSync(join(agent.downloads, name), name.repeat(LINES))
  await agent.tell('publish', join(agent.downloads, name))
}

const offerOf = async (agent: Agent): Promise<{ relayed: string; code: string }> =>
  JSON.parse(await agent.tell('pair', '--json'))

export const relayed: Scenario = {
  name: 'two agents are reached through another replica than they dialled, and go on when theirs dies',
  async play(world) {
    const { address, http, pids } = await startCluster(world, { SKEP_RELAY_AGENTS: 'anyone' })
    const [first, second] = [...http.values()]
    const relays = [...http.values()].map((port) => `http://127.0.0.1:${port}`).join()
    const [home, work] = await Promise.all(
      ['home', 'work'].map((name) => world.agent(name, ['--relay', relays, '--name', name])),
    )
    await Promise.all([publish(home!, 'one.bin'), publish(work!, 'two.bin')])
    const page = await (await world.context(PHONE)).newPage()
    // Pair by the QR code's URL, through a different replica than the one the agents are connected to.
    await page.goto((await offerOf(home!)).relayed.replace(`:${first}/`, `:${second}/`))
    await page.getByText('one.bin').waitFor()
    await uploadLarge(page, home!.downloads)
    await page.evaluate("location.hash = '#/'")
    // Pair by code alone, trying a wrong one first.
    await page.getByRole('link', { name: 'Settings' }).click()
    const { code } = await offerOf(work!)
    const enter = async (text: string): Promise<void> => {
      await page.getByLabel('Agent URL').fill(text)
      await page.getByRole('button', { name: 'Open' }).click()
    }
    await enter(`${code.slice(0, 2)}${code[2] === '7' ? '8' : '7'}${code.slice(3)}`)
    await page.getByRole('alert').getByText('Invalid code').waitFor()
    await enter(code)
    await page.getByText('two.bin').waitFor()
    // The combined list shows each torrent with its agent.
    await page.getByRole('link', { name: 'work' }).click()
    const row = (name: string, agent: string) =>
      page.getByRole('listitem').filter({ hasText: name }).filter({ hasText: agent })
    await row('one.bin', 'home').waitFor()
    await row('two.bin', 'work').waitFor()
    // Files are downloaded through the relay too.
    await row('two.bin', 'work').getByRole('link').click()
    await page.getByRole('button', { name: 'Save: two.bin' }).click()
    const saved = page.waitForEvent('download')
    await page.getByRole('dialog').getByRole('link', { name: 'Save' }).click()
    if (readFileSync(await (await saved).path(), 'utf8') !== 'two.bin'.repeat(LINES))
      throw new Error('another file was saved')
    await page.getByRole('button', { name: 'Close' }).click()
    await page.getByRole('link', { name: 'work' }).click()
    await row('two.bin', 'work').waitFor()
    const from = performance.now()
    process.kill([...pids.values()][0]!, 'SIGKILL')
    await publish(home!, 'three.bin')
    await row('three.bin', 'home').waitFor()
    const seconds = ((performance.now() - from) / 1000).toFixed(1)
    await page.getByRole('button', { name: 'Pause: three.bin, home' }).click()
    await page.getByRole('button', { name: 'Resume: three.bin, home' }).waitFor()
    await row('three.bin', 'home').getByRole('link').click()
    await page.getByRole('heading', { name: 'three.bin' }).waitFor()
    // The cluster's local agent proxies its web UI to the relayed agents.
    const beside = await world.page({ address }, PHONE)
    await beside.getByRole('link', { name: 'Settings' }).click()
    await beside.getByLabel('Agent URL').fill((await offerOf(work!)).relayed)
    await beside.getByRole('button', { name: 'Open' }).click()
    await beside.getByText('two.bin').waitFor()
    return `their replica was killed; what was new ${seconds} s later was there`
  },
}
