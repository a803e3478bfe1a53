// Starts the replicas of the cluster benchmark and reads their metrics.

import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { type Replica, Replicas } from '@skep/testing/harness/cluster/replicas.ts'
import { toFlags } from '@skep/testing/harness/processes.ts'
import { THIS_TREE } from '@skep/testing/harness/release.ts'
import { httpGet } from '@skep/testing/harness/tracker.ts'

const TRACKER_FLAGS = toFlags({
  memory: '1GiB',
  'peer-details': 'off',
  'log-level': 'warn',
  // Load from a few addresses would be treated as a flood.
  'flood-threshold': 0,
  // Keep leadership where it is, because some measurements target the leader.
  'prefer-highest': 'off',
})

/** Starts `count` replicas from the checkout at `root` and waits until all serve. */
export const openCluster = (
  folder: string,
  count: number,
  more: readonly string[] = [],
  root?: string,
): Promise<Replicas> =>
  Replicas.startLocal(mkdtempSync(join(folder, `cluster-of-${count}-`)), count, {
    extraFlags: [...TRACKER_FLAGS, ...more],
    tree: root === undefined ? THIS_TREE : { ...THIS_TREE, root },
    detached: false,
  })

export const pidsOf = ({ all }: Replicas): number[] => all.map(({ program }) => program.pid)

/** Returns the value of the first series in /metrics with this name whose line contains `label`, or NaN. */
export async function fetchMetric({ httpPort }: Replica, name: string, label = ''): Promise<number> {
  const text = (await httpGet(`http://127.0.0.1:${httpPort}/metrics`)) ?? ''
  const line = text.split('\n').find((each) => each.startsWith(name) && each.includes(label))
  return Number(line?.split(' ').at(-1) ?? Number.NaN)
}
