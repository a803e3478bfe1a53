// What each part of the suite receives, and the cluster that most parts start.

import { type LaunchOptions, Replicas } from '@skep/testing/harness/cluster/replicas.ts'
import type { Host } from '@skep/testing/harness/network.ts'
import type { Suite } from '@skep/testing/harness/suite.ts'
import { ClientGroup } from './drivers/group.ts'
import type { Client } from './drivers/programs.ts'

export type Part = {
  readonly suite: Suite
  /** The installed clients. */
  readonly clients: readonly Client[]
  readonly hosts: readonly Host[]
  readonly folder: string
  readonly only: string | undefined
}

/**
 * Runs `test` with a cluster on the part's first `count` hosts. Stops the cluster and the group afterwards.
 */
export async function withCluster(
  { folder, hosts }: Part,
  count: number,
  options: LaunchOptions,
  test: (replicas: Replicas, group: ClientGroup) => Promise<void>,
): Promise<void> {
  const replicas = Object.assign(new Replicas(folder, hosts.slice(0, count), false, []), options)
  const group = new ClientGroup()
  try {
    replicas.bootstrap(count)
    await replicas.waitUntilServing()
    await test(replicas, group)
  } finally {
    await group.stopAll()
    await replicas.killAll()
  }
}
