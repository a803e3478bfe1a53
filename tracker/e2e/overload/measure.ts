// Saturates one replica of three under a CPU limit, and measures its rate of successes around short faults.

import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { createCertificateAuthority } from '@skep/runtime/tls/certificate-authority.ts'
import type { Tree } from '@skep/testing/harness/release.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { type Replica, Replicas } from '../../harness/cluster/replicas.ts'
import { Load, type Protocol } from './clients.ts'
import { CpuLimit } from './cpu-limit.ts'

const CORES = 0.1
/** Longer than the request timeout. */
const FAULT_MS = 4000
const MAX_RECOVERY_MS = 5000
/** The time over which a rate is measured. */
const WINDOW_MS = 3000
const START_TIME_COUNT = 7

type Scene = { readonly cluster: Replicas; readonly replica: Replica; readonly load: Load }
/** Injects a fault, and resolves when it has ended. */
type Trigger = (scene: Scene) => Promise<unknown>

const TRIGGERS: Record<string, Trigger> = {
  'a slow disk': async ({ cluster, replica }) => {
    const fault = { own: 'OWN_FAULT_SLOW_DISK', delayMs: FAULT_MS / 2, durationMs: FAULT_MS }
    await Promise.all(
      cluster.all.filter((other) => other !== replica).map((other) => other.control('InjectFault', fault)),
    )
    // The last delayed write can begin at the end of the fault.
    await sleep(fault.durationMs + fault.delayMs)
  },
  'all clients reconnect': ({ load }) => load.reconnect(),
  'an election': async ({ cluster }) => pause(await cluster.waitForLeader()),
  'a pause': ({ replica }) => pause(replica),
}

type Recovery = {
  readonly fault: string
  /** Successes per second before the fault. */
  readonly before: number
  /** The best rate within `MAX_RECOVERY_MS` after the fault, as a share of `before`. */
  readonly share: number
}

/** Saturates a replica of a new cluster, and injects each fault in turn. `run` varies the start. */
export async function measureRecoveries(
  directory: string,
  tree: Tree,
  protocol: Protocol,
  run = 0,
): Promise<Recovery[]> {
  await using cleanup = new AsyncDisposableStack()
  const extraFlags = [...createTlsFlags(directory), '--allow-faults', '--memory=64MiB']
  const cluster = await Replicas.startLocal(directory, 3, { tree, extraFlags })
  cleanup.defer(() => cluster.killAll())
  await cluster.transferLeadershipTo(cluster.all.at(-1)!)
  const replica = cluster.all[0]!
  await using load = new Load(protocol, { ...replica, token: cluster.token })
  // Code that V8 has not optimized yet would make the first rate too low.
  await sleep(WINDOW_MS)
  using limit = new CpuLimit(replica.program.pid, CORES)
  await sleep(2 * WINDOW_MS)
  // Under the limit, a slow machine spends its first seconds on starting and compiling the TLS workers.
  await until('requests succeed', 60_000, () => load.rateOf(performance.now() - WINDOW_MS, WINDOW_MS) > 0)
  // V8 compiles more code at certain numbers of requests, so the runs begin their faults at different times.
  await sleep((2 + (run % START_TIME_COUNT)) * WINDOW_MS)
  assert.ok(limit.throttledShare() > 0.5, 'the clients do not saturate the replica')
  const recoveries: Recovery[] = []
  for (const [fault, trigger] of Object.entries(TRIGGERS)) {
    const before = load.rateOf(performance.now() - 2 * WINDOW_MS, 2 * WINDOW_MS)
    assert.ok(before > 0, `no request succeeds before "${fault}"`)
    await trigger({ cluster, replica, load })
    const [endedAtMs, windowsEnded] = [performance.now(), sleep(MAX_RECOVERY_MS + WINDOW_MS)]
    // A slow disk or an election can make the replica the leader, which has more work than it had before.
    if ((await cluster.waitForLeader()) === replica) await cluster.transferLeadershipTo(cluster.all[1]!)
    await windowsEnded
    // The first second has the responses that the fault has delayed. Single windows differ by chance.
    const after = [2000, 3000, 4000, MAX_RECOVERY_MS].map((ms) => load.rateOf(endedAtMs + ms, WINDOW_MS))
    recoveries.push({ fault, before, share: Math.max(...after) / before })
  }
  return recoveries
}

function createTlsFlags(directory: string): string[] {
  const pair = createCertificateAuthority('Skep test', 2).issue({ names: ['127.0.0.1'], days: 1 })
  mkdirSync(directory, { recursive: true })
  return (['key', 'cert'] as const).map((part) => {
    writeFileSync(join(directory, part), pair[part])
    return `--tls-${part}=${join(directory, part)}`
  })
}

async function pause({ program }: Replica): Promise<void> {
  program.kill('SIGSTOP')
  await sleep(FAULT_MS)
  program.kill('SIGCONT')
}
