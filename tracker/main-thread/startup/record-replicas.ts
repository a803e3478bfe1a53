// Keeps the list of member addresses in the data directory up to date (see config/known-replicas.ts).

import { rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { connectAddressOf } from '@skep/runtime/addresses.ts'
import type { Logger } from '@skep/runtime/log.ts'
import { formatEndpoint } from '@skep/runtime/options/values.ts'
import { repeatEvery } from '@skep/runtime/periodic.ts'
import { rename } from '@skep/runtime/platform.ts'
import {
  KNOWN_REPLICAS_FILE_NAME,
  type KnownReplica,
  readKnownReplicas,
  SAVED_ADDRESSES_FILE_NAME,
} from '../../config/known-replicas.ts'
import type { TrackerConfig } from '../../config/options.ts'
import { parseMemberAddress } from '../../consensus/directory/directory.ts'
import type { ReplicaHandle } from '../../replica-thread/handle.ts'
import { MAIN_THREAD_PERIODS_MS } from '../../threads/timers.ts'

type Members = Awaited<ReturnType<ReplicaHandle['status']>>['members']
type BoundPorts = { readonly control: number; readonly http: number }

/**
 * Starts updating the file. Resolves after the first update with a function that stops, and may purge, it.
 */
export async function startRecordingReplicas(
  config: TrackerConfig,
  ports: BoundPorts,
  replica: Pick<ReplicaHandle, 'status'>,
  log: Logger,
): Promise<(purge: boolean) => Promise<void>> {
  const path = join(config.dataDir, KNOWN_REPLICAS_FILE_NAME)
  let stored = readKnownReplicas(config.dataDir)
  const update = async (): Promise<void> => {
    const current = knownReplicasOf((await replica.status()).members, config, ports, stored)
    if (JSON.stringify(current) === JSON.stringify(stored)) return
    await writeFile(`${path}.part`, `${JSON.stringify(current, null, 2)}\n`, { mode: 0o600 })
    await rename(`${path}.part`, path)
    stored = current
  }
  let running: Promise<void> | null = null
  const updateUnlessRunning = (): Promise<void> =>
    (running ??= update()
      .catch((error: unknown) => log.debug({ err: error }, `cannot update ${path}`))
      .finally(() => {
        running = null
      }))
  const stopUpdates = repeatEvery(MAIN_THREAD_PERIODS_MS.replicaAddresses, updateUnlessRunning)
  await updateUnlessRunning()
  return async (purge) => {
    stopUpdates()
    if (!purge) return
    await running
    await rm(path, { force: true })
    await rm(join(config.dataDir, SAVED_ADDRESSES_FILE_NAME), { force: true, recursive: true })
  }
}

/**
 * Returns the addresses of the members. They are assumed to use the same HTTP port, except that the ports of
 * members on this replica's host are all shifted by the same offset, as with `skep start --replicas`.
 */
function knownReplicasOf(
  members: Members,
  { controlHost, hosts }: TrackerConfig,
  ports: BoundPorts,
  previous: readonly KnownReplica[],
): KnownReplica[] {
  const local = parseMemberAddress(members.find((member) => member.isLocalReplica)?.address ?? '')
  const ownEndpoint = (host: string, port: number): string =>
    formatEndpoint({ host: connectAddressOf(host), port })
  return members.map(({ name, isLocalReplica: isLocal, address, controlAddress }) => {
    if (isLocal)
      return {
        name,
        isLocal,
        control: ownEndpoint(controlHost, ports.control),
        http: ownEndpoint(hosts[0]!, ports.http),
      }
    const at = parseMemberAddress(address)
    const offset = at !== null && at.host === local?.host ? at.port - local.port : 0
    // A member's control address is unknown until it has sent a status report, so keep the previous one.
    const control = controlAddress || (previous.find((known) => known.name === name)?.control ?? '')
    return {
      name,
      isLocal,
      control,
      http: at === null ? '' : formatEndpoint({ ...at, port: ports.http + offset }),
    }
  })
}
