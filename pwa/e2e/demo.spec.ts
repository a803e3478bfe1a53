// Tests the web UI of `skep demo`, and compares what it says with the processes and the replicas.

import { join } from 'node:path'
import { expect, type Page } from '@playwright/test'
import { startDemo } from '@skep/testing/harness/demo.ts'
import { callControl, trackerStats, writeNetworkKey } from '@skep/testing/harness/tracker.ts'
import { checkInBothThemes } from './support/accessibility.ts'
import { test } from './support/test.ts'
import { DESKTOP, type Device, PHONE, type Testbed } from './support/testbed.ts'

const NAMES = ['r0', 'r1', 'r2']
/** The peers of the three agents, and joins that were in progress, are in the table but not in the figure. */
const MAX_OTHER_PEERS = 30

async function openDemo(testbed: Testbed, device: Device) {
  const demo = await startDemo()
  testbed.defer(demo[Symbol.asyncDispose])
  const token = writeNetworkKey(join(demo.dataDir, 'network.key'))
  const page = await testbed.openPage(demo.link, device, { bypassCSP: true })
  const panel = page.getByRole('region', { name: 'Demo' })
  await expect(panel).toContainText(/3,\d{3} peers are generated/)
  const statsOf = (name: string) => trackerStats(demo.portsOf(NAMES.indexOf(name)))
  const control = <T>(name: string, method: string, request: object) =>
    callControl<T>(`127.0.0.1:${demo.portsOf(NAMES.indexOf(name)).controlPort}`, token, method, request)
  return {
    demo,
    page,
    statsOf,
    control,
    status: panel.getByRole('status'),
    press: (name: string) => panel.getByRole('button', { name }).click(),
    select: (name: string) => panel.getByRole('combobox').selectOption({ label: name }),
    figure: (label: string) => panel.locator(`dt:text-is("${label}") + dd`).innerText(),
    runningReplicas: () =>
      NAMES.filter((name) => demo.processes().some(({ title }) => title === `skep ${name}`)),
    /** A leader that was chosen on request stays, although another replica has a higher ID. */
    makeLeader: (name: string) =>
      expect(async () => {
        await expect(page.locator('[data-link][data-state=good]')).toHaveCount(3)
        for (const via of NAMES) await control(via, 'TransferLeadership', { member: name }).catch(() => {})
        expect((await statsOf(name))?.role).toBe('leader')
      }).toPass(),
  }
}

function member(page: Page, name: string) {
  return page.locator(`[data-member=${name}]`)
}

/** Parses a figure such as "3,012", "45 ms" or "2.1 s". A time is returned in milliseconds. */
function numberIn(text: string): number {
  return Number.parseFloat(text.replace(',', '')) * (text.endsWith(' s') ? 1000 : 1)
}

test('the demo kills each replica in turn, and its page tells the truth', async ({ testbed }) => {
  test.slow()
  const { page, status, press, figure, statsOf, runningReplicas, makeLeader } = await openDemo(
    testbed,
    DESKTOP,
  )
  await expect(page.locator('[data-agent=alice]')).toContainText(/demo\.bin Seeding/)
  for (const name of ['bob', 'carol'])
    await expect(page.locator(`[data-agent=${name}]`)).toContainText(/demo\.bin [1-9][\d.]* %/)

  for (const victim of NAMES) {
    await makeLeader(victim)
    await expect(member(page, victim)).toHaveAttribute('data-role', 'leader')
    const pressedAtMs = Date.now()
    await press('Kill the leader')
    await expect(status).toHaveText(`The leader, ${victim}, was killed. No acknowledged peer was lost.`)
    const shownAfterMs = Date.now() - pressedAtMs
    const leader = await figure('Leader afterward')
    const stats = (await statsOf(leader))!
    expect(stats.role).toBe('leader')
    expect(runningReplicas()).toEqual(NAMES.filter((name) => name !== victim))
    const peers = numberIn(await figure('The same peers after'))
    expect(peers).toBe(numberIn(await figure('Acknowledged peers before')))
    expect(stats.peers - peers).toBeGreaterThanOrEqual(0)
    expect(stats.peers - peers).toBeLessThan(MAX_OTHER_PEERS + (Date.now() - pressedAtMs) / 250)
    // The figure is rounded to 0.1 s. No election can begin within a keepalive interval of the kill.
    const pauseMs = numberIn(await figure('Pause of joins'))
    expect(pauseMs).toBeGreaterThan(1000)
    expect(pauseMs).toBeLessThan(shownAfterMs + 50)
    await expect(member(page, victim)).toHaveAttribute('data-role', 'lost')
    await expect(member(page, victim)).toContainText(/\d behind/)

    await press(`Start ${victim}`)
    await expect(status).toContainText(new RegExp(`${victim} caught up in .+, with [1-9]\\d* missed log`))
    expect(runningReplicas()).toEqual(NAMES)
    expect((await statsOf(victim))!.peers).toBeGreaterThan(peers - MAX_OTHER_PEERS)
    await expect(member(page, victim)).toHaveAttribute('data-role', /follower|leader/)
  }
})

test('the demo shows a partition, a freeze, a lost quorum and missing peers', async ({ testbed }) => {
  test.setTimeout(400_000)
  const scene = await openDemo(testbed, PHONE)
  const { page, status, press, select, makeLeader, statsOf } = scene
  const look = async (name: string): Promise<void> => {
    for (const [width, { viewport }] of Object.entries({ desktop: DESKTOP, phone: PHONE })) {
      await page.setViewportSize(viewport)
      await checkInBothThemes(page, `${name}-${width}`)
    }
  }
  await look('healthy')
  for (const [cause, happened, recover] of [
    ['Partition', 'cut off from the others', 'Reconnect'],
    ['Freeze', 'frozen', 'Resume'],
  ] as const) {
    await makeLeader('r1')
    await press(`${cause} the leader`)
    await expect(status).toHaveText(`The leader, r1, was ${happened}. No acknowledged peer was lost.`)
    await expect(member(page, 'r1')).toHaveClass(/sick/)
    expect((await statsOf('r1'))?.serving ?? false).toBe(false)
    await look(cause)
    await press(`${recover} r1`)
    await expect(status).toContainText('r1 caught up')
  }

  for (const name of ['r0', 'r2']) {
    await select(name)
    await press(`Kill ${name}`)
    await expect(status).toContainText(`${name}`)
  }
  await expect(status).toContainText('There is no quorum')
  await expect(member(page, 'r1')).toHaveAttribute('data-role', 'waiting')
  await select('Leader')
  await press('Kill the leader')
  await expect(page.getByText('cannot kill the leader, because there is none')).toBeVisible()
  await look('quorum')
  await press('Start r0')
  await expect(status).toContainText('No acknowledged peer was lost.')
  await press('Start r2')
  await expect(status).toContainText('r2 caught up')

  // The peers of a deleted swarm are really gone, so the next measurement must miss them.
  await makeLeader('r1')
  await page.getByRole('link', { name: 'Swarms' }).click()
  await page
    .getByRole('link', { name: /^[\da-f]{8}/ })
    .first()
    .click()
  await expect(page.getByText('Skep load generator').first()).toBeVisible()
  const infoHash = Buffer.from(page.url().slice(-40), 'hex').toString('base64')
  const before = (await statsOf('r1'))!.peers
  await scene.control('r1', 'DeleteSwarm', { infoHash })
  await expect.poll(async () => (await statsOf('r1'))!.peers).toBeLessThan(before - MAX_OTHER_PEERS)
  await page.goto(page.url().replace(/#.*/, '#/cluster/replicas'))
  await press('Kill the leader')
  await expect(status).toContainText(/Acknowledged peers that the leader does not list: [1-9]\d+/)

  scene.demo.child.kill('SIGTERM')
  await expect(page.getByText('There is no connection to the demo.')).toBeVisible()
})
