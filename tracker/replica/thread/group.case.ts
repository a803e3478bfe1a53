// Test helpers: a cluster of replica threads with real sockets, TLS and disks, and fake front ends.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { freePorts } from '@skep/testing/harness/ports.ts'
import { DEFAULT_SETTINGS } from '../../swarm/table/settings.ts'
import { APPLIED } from '../../threads/outcome.ts'
import { controlBuffer } from '../../threads/state.ts'
import type { ReplicaOptions } from './common/messages.ts'
import { FrontEnd, MEMORY_BYTES, withDir } from './front-end.case.ts'
import { openReplica, type ReplicaHandle } from './handle.ts'

export type TestReplica = { readonly name: string; readonly handle: ReplicaHandle; readonly front: FrontEnd }

const NETWORK_KEY = 'a network key that is long enough for tests'

export class Group {
  readonly dir: string
  readonly ports: readonly number[]
  readonly statusMessages: string[] = []
  private readonly handles: ReplicaHandle[] = []
  private constructor(dir: string, ports: readonly number[]) {
    this.dir = dir
    this.ports = ports
  }
  static async createIn(dir: string, ports: number): Promise<Group> {
    return new Group(dir, await freePorts(ports))
  }
  /** Stops all replicas after a failed test, so that the process can exit. */
  abandon(): void {
    for (const handle of this.handles) void handle.stop({ purge: false }).catch(() => {})
  }
  async start(
    i: number,
    voters: number,
    change: Partial<NonNullable<ReplicaOptions['cluster']>> = {},
    dataDir = join(this.dir, `r${i}`),
  ): Promise<TestReplica> {
    const control = controlBuffer()
    const front = new FrontEnd(control)
    const address = (n: number): string => `127.0.0.1:${this.ports[n]}`
    const handle = await openReplica({
      dataDir,
      name: `r${i}`,
      fsync: 'always',
      memoryBytes: MEMORY_BYTES,
      peerDetails: false,
      bootstrapSettings: DEFAULT_SETTINGS,
      control,
      producers: [front.buffers],
      lingerMs: 1,
      snapshotLogBytes: 64 * 1024 * 1024,
      version: `1.2.${i}`,
      controlAddress: `127.0.0.1:${i}`,
      // Long enough that changes do not time out on a busy machine.
      requestTimeoutMs: 60_000,
      onStatus: (reason) => this.statusMessages.push(`r${i}: ${reason}`),
      cluster: {
        address: address(i),
        host: '127.0.0.1',
        replicaPort: this.ports[i]!,
        initialMembers: Array.from({ length: voters }, (_, n) => ({ name: `r${n}`, address: address(n) })),
        join: null,
        learner: false,
        networkKeys: [NETWORK_KEY],
        keepaliveMs: 300,
        maxMissedKeepalives: 2,
        maxVoters: 5,
        autoPromote: true,
        preferHighest: false,
        allowFaults: true,
        ...change,
      },
    })
    this.handles.push(handle)
    void handle.failed.then((error) => {
      front.dead = error
    })
    return { name: `r${i}`, handle, front }
  }
}

export const withGroup = (ports: number, run: (group: Group, dir: string) => Promise<void>): Promise<void> =>
  withDir(async (dir) => {
    const group = await Group.createIn(dir, ports)
    await run(group, dir).catch((error: unknown) => {
      group.abandon()
      throw error
    })
  })

export const addPeersAndAssertApplied = async (
  one: TestReplica,
  hash: number,
  first: number,
  count: number,
): Promise<void> => {
  for (const [, , outcome] of await one.front.addPeers(hash, first, count)) assert.equal(outcome, APPLIED)
}
