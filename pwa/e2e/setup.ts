// One replica of three, handled from the page: stopped, set up otherwise, started again, and paused, while
// its swarms are looked at.

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import type { Page } from 'playwright-core'
import { freePorts } from '../../e2e/processes.ts'
import { startCluster } from './cluster.ts'
import { everyScreenIsHeard } from './heard.ts'
import { PHONE, type Scenario } from './world.ts'

const HASH = '0123456789abcdef0123456789abcdef01234567'
/** BEP 15: protocol ID, the action connect, a transaction ID. */
const CONNECT = Buffer.from('0000041727101980000000000000002a', 'hex')
const PATIENCE_MS = 60_000

const probe = async (http: number, path: string): Promise<number> =>
  (await fetch(`http://127.0.0.1:${http}${path}`)).status

const join = (http: number, port: number): Promise<unknown> =>
  fetch(
    `http://127.0.0.1:${http}/announce?info_hash=${HASH.replace(/../g, '%$&')}&event=started&left=5000000` +
      `&peer_id=-TS0000-${String(port).padStart(12, '0')}&port=${port}&downloaded=1000000&compact=1`,
  ).then((answer) => answer.text())

/** Bytes of its answer to a BEP 15 connect. */
async function udpAnswers(port: number): Promise<number> {
  const socket = createSocket('udp4')
  socket.send(CONNECT, port, '127.0.0.1')
  const [answer] = (await once(socket, 'message', { signal: AbortSignal.timeout(5000) })) as [Buffer]
  socket.close()
  return answer.length
}

/** `does`: the button that opens the dialog, and the one in it. */
async function surely(page: Page, does: string, choice: string): Promise<void> {
  await page.getByRole('button', { name: does }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel(choice).check()
  await dialog.getByRole('button', { name: does }).click()
}

export const replicaStopped: Scenario = {
  name: 'a replica is stopped, set up otherwise, started again and paused in the page, and its swarms are shown live',
  async play(world) {
    const { address, http } = await startCluster(world)
    const page = await world.page({ address }, PHONE)
    page.setDefaultTimeout(PATIENCE_MS)
    await page.getByRole('link', { name: 'Cluster' }).click()
    const list = page.getByRole('list', { name: 'Replicas' })
    const follower = list.getByRole('listitem').filter({ hasText: 'Follower' }).getByRole('link').first()
    const name = (await follower.textContent())!
    const port = http.get(name)!
    await follower.click()
    await surely(page, 'Stop', 'Standby: you can start it again here')
    const role = (text: string) => page.getByRole('status').filter({ hasText: text })
    await role('Stopped').waitFor()
    const probes = [await probe(port, '/livez'), await probe(port, '/readyz')]
    if (probes.join() !== '200,503') throw new Error(`probes of a stopped replica say ${probes}`)

    const field = page.getByLabel('UDP port')
    await field.fill('70000')
    await page.getByRole('button', { name: 'Save' }).click()
    await page.getByRole('alert').filter({ hasText: 'it must be a port' }).waitFor()
    const [udp] = await freePorts(1)
    await field.fill(String(udp))
    await page.getByRole('button', { name: 'Save' }).click()
    await page.getByText('Saved').waitFor()
    const heard = await everyScreenIsHeard(world, { address }, async (fresh) => {
      await fresh.getByRole('link', { name: 'Cluster' }).click()
      await fresh.getByRole('link', { name }).waitFor()
      return [`#/cluster/replicas/${name}`]
    })
    const from = performance.now()
    await page.getByRole('button', { name: 'Start' }).click()
    await role('Follower').waitFor()
    const seconds = ((performance.now() - from) / 1000).toFixed(1)
    if ((await udpAnswers(udp!)) !== 16) throw new Error('it does not answer at its new port')

    // What it tells now it has from the others.
    await join([...http.values()].find((each) => each !== port)!, 7001)
    await page.getByRole('link', { name: 'Back' }).click()
    await page.getByRole('link', { name: 'Swarms' }).click()
    await page.getByRole('link', { name: HASH }).click()
    await page.getByText('127.0.0.1:7001').waitFor()
    await join(port, 7002)
    await page.getByText('127.0.0.1:7002').waitFor()
    await page.getByText('5.00 MB left').first().waitFor()
    await page.getByRole('link', { name: 'Back' }).click()

    await page.getByRole('link', { name: 'Replicas' }).click()
    const leader = list.getByRole('listitem').filter({ hasText: 'Leader' }).getByRole('link')
    const led = (await leader.textContent())!
    await leader.click()
    await surely(page, 'Inject a fault', 'Freeze the replica')
    await page.getByRole('link', { name: 'Back' }).click()
    await page
      .getByRole('status')
      .filter({ hasNotText: new RegExp(`^${led} `) })
      .filter({ hasText: /leads 3 replicas/ })
      .waitFor()
    return `${name} followed again ${seconds} s after Start, at another port; ${led} stood still, and another one leads; ${heard}`
  },
}
