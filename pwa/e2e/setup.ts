// Scenario that manages one of three replicas from the web UI: stop, reconfigure, restart and pause, with a
// live swarm view.

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import type { Page } from 'playwright-core'
import { freePorts } from '../../testing/harness/ports.ts'
import { startCluster } from './cluster.ts'
import { checkAccessibility } from './heard.ts'
import { PHONE, type Scenario } from './world.ts'

const HASH = '0123456789abcdef0123456789abcdef01234567'
/** A BEP 15 connect request: protocol ID, action and transaction ID. */
const CONNECT = Buffer.from('0000041727101980000000000000002a', 'hex')
const TIMEOUT_MS = 60_000

const probe = async (http: number, path: string): Promise<number> =>
  (await fetch(`http://127.0.0.1:${http}${path}`)).status

const join = (http: number, port: number): Promise<unknown> =>
  fetch(
    `http://127.0.0.1:${http}/announce?info_hash=${HASH.replace(/../g, '%$&')}&event=started&left=5000000` +
      `&peer_id=-TS0000-${String(port).padStart(12, '0')}&port=${port}&downloaded=1000000&compact=1`,
  ).then((response) => response.text())

/** Sends a BEP 15 connect request and returns the length of the response. */
async function udpConnectResponseLength(port: number): Promise<number> {
  const socket = createSocket('udp4')
  socket.send(CONNECT, port, '127.0.0.1')
  const [response] = (await once(socket, 'message', { signal: AbortSignal.timeout(5000) })) as [Buffer]
  socket.close()
  return response.length
}

/** Clicks the button labeled `action`, selects `choice` in the dialog and confirms. */
async function confirmAction(page: Page, action: string, choice: string): Promise<void> {
  await page.getByRole('button', { name: action }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel(choice).check()
  await dialog.getByRole('button', { name: action }).click()
}

export const replicaStopped: Scenario = {
  name: 'a replica is stopped, set up otherwise, started again and paused in the page, and its swarms are shown live',
  async play(world) {
    const { address, http } = await startCluster(world)
    const page = await world.page({ address }, PHONE)
    page.setDefaultTimeout(TIMEOUT_MS)
    await page.getByRole('link', { name: 'Cluster' }).click()
    const list = page.getByRole('list', { name: 'Replicas' })
    const follower = list.getByRole('listitem').filter({ hasText: 'Follower' }).getByRole('link').first()
    const name = (await follower.textContent())!
    const port = http.get(name)!
    await follower.click()
    await confirmAction(page, 'Stop', 'Standby: you can start it again here')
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
    const accessibility = await checkAccessibility(world, { address }, async (fresh) => {
      await fresh.getByRole('link', { name: 'Cluster' }).click()
      await fresh.getByRole('link', { name }).waitFor()
      return [`#/cluster/replicas/${name}`]
    })
    const from = performance.now()
    await page.getByRole('button', { name: 'Start' }).click()
    await role('Follower').waitFor()
    const seconds = ((performance.now() - from) / 1000).toFixed(1)
    if ((await udpConnectResponseLength(udp!)) !== 16) throw new Error('it does not answer at its new port')

    // Announce to another replica, so that the peer arrives here by replication.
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
    const oldLeader = (await leader.textContent())!
    await leader.click()
    await confirmAction(page, 'Inject a fault', 'Freeze the replica')
    await page.getByRole('link', { name: 'Back' }).click()
    await page
      .getByRole('status')
      .filter({ hasNotText: new RegExp(`^${oldLeader} `) })
      .filter({ hasText: /leads 3 replicas/ })
      .waitFor()
    return `${name} followed again ${seconds} s after Start, at another port; ${oldLeader} stood still, and another one leads; ${accessibility}`
  },
}
