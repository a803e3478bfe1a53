// Injects faults into real replicas while two consoles are open: one at /app of the leader, and one through
// the agent. It compares what they say with what clients get, and prints when each showed the fault.

import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { chromium, expect, type Page } from '@playwright/test'
import { findChromium, launchOptions } from '@skep/testing/harness/chromium.ts'
import { installPrograms } from '@skep/testing/harness/install.ts'
import { runIpCommand } from '@skep/testing/harness/network.ts'
import { enterSuite, print, suiteCommand } from '@skep/testing/harness/suite.ts'
import { hashFromNumber, UdpClient } from '@skep/testing/harness/udp-client.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { PROBE_TIMEOUT_MS } from '@skep/tracker/harness/cluster/health.ts'
import { callControl } from '@skep/tracker/harness/tracker.ts'
import { EVENT_STOPPED } from '@skep/wire/tracker/udp-tracker.ts'
import { type ClusterReplica, startCluster } from '../support/agent.ts'
import { dropPackets } from '../support/link-faults.ts'
import { PHONE, Testbed } from '../support/testbed.ts'

const TIMEOUT_MS = 30_000
/** Once a console shows a fault, it must keep showing it for this long. */
const HOLD_MS = 6000
/** How long a page may still show the status from before an election ended. */
const STATUS_AGE_MS = 3000
const HEALTHY = /^healthy/i
/** Failed requests stay in the health for ten seconds. */
const RECOVERED = /^(healthy|degraded(?!.*not serving))/i

await enterSuite(suiteCommand('console-faults', "Tests the tracker's web UI under faults."), {
  namespaces: 'required',
  prepare: async () => [findChromium(), installPrograms('nft')],
})
runIpCommand('link', 'set', 'lo', 'up')
const browser = await chromium.launch(launchOptions())
const testbed = new Testbed(browser)
const { agent, replicas, addToken } = await startCluster(testbed)
const token = await addToken('admin')
const [r0, r1, r2] = replicas as [ClusterReplica, ClusterReplica, ClusterReplica]
const pages = {
  app: await testbed.openPage(`http://127.0.0.1:${r0.httpPort}/app#token=${token}`, PHONE),
  agent: await testbed.openPage(agent.url, PHONE),
}
await pages.agent.getByRole('link', { name: 'Cluster' }).click()
for (const page of Object.values(pages)) await page.getByRole('link', { name: 'Replicas' }).click()
after(() => testbed.close().then(() => browser.close()))

type Heal = () => unknown
type Scenario = Record<keyof typeof pages, RegExp> & {
  /** Returns nothing for a fault that lasts. */
  inject(): Heal | Promise<Heal> | undefined
  /** The replicas whose clients must succeed. Those of the others must fail. */
  readonly serving: readonly ClusterReplica[]
  readonly holdMs?: number
  check?(): Promise<unknown>
}

const LOST_R0 = /^No connection to r0\b/
const WITHOUT_R0 = /^degraded.*not serving: r0/i
const WITHOUT_R1 = /^degraded.*not serving: r1/i
const R0_IS_ALONE = /^No quorum at r0.*may still serve/

/** In each scenario, r0 is the leader at first. */
const SCENARIOS: Record<string, Scenario> = {
  'the leader, which serves /app, is frozen': {
    inject: () => freeze(r0),
    serving: [r1, r2],
    app: LOST_R0,
    agent: WITHOUT_R0,
  },
  'a follower is frozen': { inject: () => freeze(r1), serving: [r0, r2], app: WITHOUT_R1, agent: WITHOUT_R1 },
  "the leader's Raft thread is frozen": {
    inject: () => control(r0, 'InjectFault', { own: 'OWN_FAULT_PAUSE', durationMs: 25_000 }).then(() => noop),
    serving: [r1, r2],
    app: WITHOUT_R0,
    agent: WITHOUT_R0,
  },
  'the leader is partitioned': {
    async inject() {
      const heal = await partition(r0)
      // The election is a real outage, which a page may show until its next status.
      await until('the others have a leader', TIMEOUT_MS, () => servesClients(r1))
      await sleep(STATUS_AGE_MS)
      return heal
    },
    serving: [r1, r2],
    app: WITHOUT_R0,
    agent: WITHOUT_R0,
    async check() {
      await expect(cardsOf(pages.app).first()).toContainText('Cut off')
      await expect(pages.app.getByText(/^r0: Injected partition.* left/)).toBeVisible()
    },
  },
  'the leader is partitioned, also from the control APIs': {
    async inject() {
      const heals = [await partition(r0), blockPorts(r1.controlPort, r2.controlPort)]
      return () => Promise.all(heals.map((heal) => heal()))
    },
    serving: [r1, r2],
    app: R0_IS_ALONE,
    agent: R0_IS_ALONE,
  },
  "the followers' control APIs are unreachable": {
    inject: () => blockPorts(r1.controlPort, r2.controlPort),
    serving: replicas,
    app: HEALTHY,
    agent: HEALTHY,
    holdMs: 12_000,
    check: () => expect(cardsOf(pages.app)).toContainText(['Leader', 'Follower', 'Follower']),
  },
  'the quorum is lost': { inject: () => freeze(r1, r2), serving: [], app: R0_IS_ALONE, agent: R0_IS_ALONE },
  'all replicas are frozen': {
    inject: () => freeze(...replicas),
    serving: [],
    app: LOST_R0,
    agent: /^(No recent status|The agent reaches no replica)/,
  },
  "the browser's packets are dropped for a minute": {
    inject: () => blockPorts(r0.httpPort, Number(new URL(agent.origin).port)),
    serving: replicas,
    app: LOST_R0,
    agent: /^No connection to the agent/,
    holdMs: 60_000,
  },
  'the leader, which serves /app, is killed': {
    inject: () => void process.kill(r0.pid, 'SIGKILL'),
    serving: [r1, r2],
    app: LOST_R0,
    agent: WITHOUT_R0,
    async check() {
      await expect(cardsOf(pages.app)).toContainText(['No connection', 'Unknown', 'Unknown'])
      await expect(pages.app.locator('.timeline-caption')).toContainText('leader unknown')
      await expect(pages.agent.locator('.timeline-caption')).toContainText(/leader r[12]/)
      await (await openOtherConsoles()).first().click()
      await waitForHeadline(pages.app, WITHOUT_R0)
    },
  },
}

for (const [name, scenario] of Object.entries(SCENARIOS))
  test(name, async () => {
    await until('r0 leads a healthy cluster', 3 * TIMEOUT_MS, makeR0Lead, 1000)
    print(name)
    const heal = await scenario.inject()
    try {
      await Promise.all(
        (['app', 'agent'] as const).map(async (at) => {
          print(`  ${at}: ${await waitForHeadline(pages[at], scenario[at])}`)
          for (const end = Date.now() + (scenario.holdMs ?? HOLD_MS); Date.now() < end; await sleep(250))
            assert.match(await headlineOf(pages[at]), scenario[at], `${at}: ${await headlineOf(pages[at])}`)
        }),
      )
      assert.deepEqual(
        await Promise.all(replicas.map(servesClients)),
        replicas.map((replica) => scenario.serving.includes(replica)),
      )
      if (scenario.app === LOST_R0) await openOtherConsoles().then(() => pages.app.keyboard.press('Escape'))
      await scenario.check?.()
    } finally {
      await heal?.()
    }
    if (!heal) return
    await Promise.all(
      Object.entries(pages).map(async ([at, page]) =>
        print(`  ${at}, after the fault: ${await waitForHeadline(page, RECOVERED)}`),
      ),
    )
  })

function noop(): void {}

function control(replica: ClusterReplica, method: string, request: object): Promise<unknown> {
  return callControl(`127.0.0.1:${replica.controlPort}`, token, method, request)
}

async function makeR0Lead(): Promise<boolean> {
  await control(r0, 'TransferLeadership', { member: r0.name }).catch(noop)
  const headlines = await Promise.all(Object.values(pages).map(headlineOf))
  return headlines.every((text) => text.includes('r0 leads'))
}

async function openOtherConsoles() {
  await pages.app.locator('.health > button').click()
  const links = pages.app.getByRole('dialog').getByRole('link')
  await expect(links).toHaveText(['Open r1', 'Open r2'])
  return links
}

function cardsOf(page: Page) {
  return page.getByRole('list', { name: 'Replicas' }).getByRole('listitem')
}

async function headlineOf(page: Page): Promise<string> {
  return (await page.locator('.health').innerText()).replace(/\n+/g, ' | ')
}

/** Resolves with the time that it took, and the headline. */
async function waitForHeadline(page: Page, wanted: RegExp): Promise<string> {
  const startMs = Date.now()
  for (; ; await sleep(100)) {
    const text = await headlineOf(page)
    if (wanted.test(text)) return `${((Date.now() - startMs) / 1000).toFixed(1)} s, "${text}"`
    assert.ok(Date.now() < startMs + TIMEOUT_MS, `${page.url()} says "${text}" instead of ${wanted}`)
  }
}

/** The `stopped` event of an unknown peer needs a commit, but changes no swarm. */
async function servesClients({ udpPort }: ClusterReplica): Promise<boolean> {
  const client = await UdpClient.open('127.0.0.1', udpPort)
  const request = { infoHash: hashFromNumber(1), event: EVENT_STOPPED }
  const response = await client.tryAnnounce(request, PROBE_TIMEOUT_MS).finally(() => client.close())
  return response?.kind === 'announce'
}

function freeze(...some: ClusterReplica[]): Heal {
  const signal = (name: string) => some.map(({ pid }) => process.kill(pid, name))
  signal('SIGSTOP')
  return () => signal('SIGCONT')
}

async function partition(replica: ClusterReplica): Promise<Heal> {
  const cut = async (durationMs: number): Promise<void> => {
    for (const { name } of replicas.filter((other) => other !== replica))
      await control(replica, 'InjectFault', { member: name, cut: 'CUT_BOTH', durationMs })
  }
  await cut(300_000)
  return () => cut(0)
}

function blockPorts(...ports: number[]): Heal {
  const heals = ports.map((port) => dropPackets(port))
  return () => heals.map((heal) => heal())
}
