// LAN discovery tests against a two-replica cluster whose addresses are not configured anywhere. Real clients
// find each other through the multicast group. All tests run concurrently.

import { mkdirSync } from 'node:fs'
import type { Host } from '@skep/testing/harness/network.ts'
import { logTail } from '@skep/testing/harness/processes.ts'
import type { Client } from '../drivers/programs.ts'
import { PAIR_HOST_COUNT, planLanPairs } from './clients.ts'
import { startLanCluster } from './cluster.ts'
import { testListenMode } from './listen.ts'

const REPLICA_COUNT = 2
/** Prefix of every test name, so that `--only near` selects them all. */
const TEST_NAME_PREFIX = 'near: '

type Outcome = { readonly name: string; readonly failure: string | undefined }
export type LanTestOptions = {
  readonly clients: readonly Client[]
  readonly only: string | undefined
  readonly print: (line: string) => void
  /** Must have `LAN_HOST_COUNT` entries. */
  readonly hosts: readonly Host[]
  readonly folder: string
}

export const LAN_HOST_COUNT = REPLICA_COUNT + 1 + PAIR_HOST_COUNT

export async function runLanTests({
  clients,
  only,
  print,
  hosts,
  folder,
}: LanTestOptions): Promise<Outcome[]> {
  mkdirSync(folder)
  const startMs = performance.now()
  // Use short intervals, so that the first client to announce soon learns of the others.
  const intervals = ['--interval', '30s', '--interval-max', '60s', '--interval-min', '5s']
  const lan = startLanCluster(folder, hosts.slice(0, REPLICA_COUNT), intervals)
  const others = hosts.slice(REPLICA_COUNT + 1)
  const parts = planLanPairs(lan, clients, others, folder)
  parts.push({
    name: 'loopback proxy for clients',
    run: () => testListenMode(hosts[REPLICA_COUNT]!, hosts[0]!, folder),
  })
  try {
    await lan.ready()
    return await Promise.all(
      parts
        .map(({ name, run }) => ({ name: TEST_NAME_PREFIX + name, run }))
        .filter(({ name }) => name.includes(only ?? ''))
        .map(async ({ name, run }) => {
          const failure = await run().then(
            () => undefined,
            (error: Error) => error.stack,
          )
          const seconds = ((performance.now() - startMs) / 1000).toFixed(1)
          if (failure === undefined) print(`ok      ${name} (after ${seconds} s)`)
          return { name, failure }
        }),
    )
  } catch (error) {
    const logs = lan.replicas.map(({ sidecar }) => `--- ${sidecar.log}\n${logTail(sidecar.log)}`)
    return [{ name: `${TEST_NAME_PREFIX}begin`, failure: [(error as Error).message, ...logs].join('\n') }]
  } finally {
    await lan.stop()
  }
}

/** Returns true if `only` selects any of these tests. */
export const wantsLanTests = (only: string | undefined): boolean =>
  only === undefined || only.startsWith(TEST_NAME_PREFIX.trim()) || TEST_NAME_PREFIX.startsWith(only)
