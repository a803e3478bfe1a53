// Test helpers: a cluster of replica threads with real sockets, TLS and disks, and fake front ends.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { freePorts } from '@skep/testing/harness/ports.ts'
import { DEFAULT_SETTINGS } from '../swarm/table/settings.ts'
import { APPLIED } from '../threads/outcome.ts'
import { allocateSharedStateBuffer } from '../threads/state.ts'
import { FakeFrontEnd, SWARM_TABLE_MEMORY_BYTES, withTempDirectory } from './front-end.case.ts'
import { openReplica, type ReplicaHandle } from './handle.ts'
import type { ReplicaOptions } from './messages.ts'

export type TestReplica = {
  readonly name: string
  readonly handle: ReplicaHandle
  readonly frontEnd: FakeFrontEnd
}

const NETWORK_KEY = 'a network key that is long enough for tests'

export class TestCluster {
  readonly dir: string
  readonly replicaPorts: readonly number[]
  readonly statusMessages: string[] = []
  private readonly replicaHandles: ReplicaHandle[] = []
  private constructor(dir: string, ports: readonly number[]) {
    this.dir = dir
    this.replicaPorts = ports
  }
  static async createInDirectory(dir: string, ports: number): Promise<TestCluster> {
    return new TestCluster(dir, await freePorts(ports))
  }
  /** Stops all replicas after a failed test, so that the process can exit. */
  stopAllReplicas(): void {
    for (const handle of this.replicaHandles) void handle.stop({ purge: false }).catch(() => {})
  }
  async startReplica(
    i: number,
    voters: number,
    change: Partial<NonNullable<ReplicaOptions['cluster']>> = {},
    dataDir = join(this.dir, `r${i}`),
  ): Promise<TestReplica> {
    const servingStateBuffer = allocateSharedStateBuffer()
    const frontEnd = new FakeFrontEnd(servingStateBuffer)
    const address = (n: number): string => `127.0.0.1:${this.replicaPorts[n]}`
    const handle = await openReplica({
      dataDir,
      name: `r${i}`,
      memoryBytes: SWARM_TABLE_MEMORY_BYTES,
      peerDetails: false,
      bootstrapSettings: DEFAULT_SETTINGS,
      servingStateBuffer,
      frontEndRingBuffers: [frontEnd.ringBuffers],
      snapshotLogBytes: 64 * 1024 * 1024,
      softwareVersion: `1.2.${i}`,
      controlAddress: `127.0.0.1:${i}`,
      // Long enough that changes do not time out on a busy machine.
      requestTimeoutMs: 60_000,
      onStatusMessage: (reason) => this.statusMessages.push(`r${i}: ${reason}`),
      cluster: {
        address: address(i),
        replicaHost: '127.0.0.1',
        replicaPort: this.replicaPorts[i]!,
        initialMembers: Array.from({ length: voters }, (_, n) => ({ name: `r${n}`, address: address(n) })),
        joinAddresses: null,
        learner: false,
        networkKeys: [NETWORK_KEY],
        keepaliveMs: 300,
        maxVoters: 5,
        autoPromote: true,
        preferHighest: false,
        allowFaults: true,
        ...change,
      },
    })
    this.replicaHandles.push(handle)
    void handle.whenFailed.then((error) => {
      frontEnd.replicaFailure = error
    })
    return { name: `r${i}`, handle, frontEnd }
  }
}

export function withTestCluster(
  ports: number,
  run: (group: TestCluster, dir: string) => Promise<void>,
): Promise<void> {
  return withTempDirectory(async (dir) => {
    const group = await TestCluster.createInDirectory(dir, ports)
    await run(group, dir).catch((error: unknown) => {
      group.stopAllReplicas()
      throw error
    })
  })
}

export async function addPeersAndAssertApplied(
  one: TestReplica,
  hash: number,
  first: number,
  count: number,
): Promise<void> {
  for (const [, , outcome] of await one.frontEnd.addPeers(hash, first, count)) assert.equal(outcome, APPLIED)
}
