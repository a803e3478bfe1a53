// Bootstrap of a simulated cluster: a small table that is cheap to compare, and settings drawn from the seed.
// The table never fills up; capacity is tested elsewhere.

import type { Random } from '@skep/testing/sim/random.ts'
import type { LogStore } from '../replica/log/log.ts'
import { Bootstrap as Newborn } from '../replica/membership/bootstrap/flow.ts'
import type { BootstrapRecord } from '../swarm/entries/entry.ts'
import type { Limits } from '../swarm/table/layout.ts'
import { DEFAULT_SETTINGS } from '../swarm/table/settings.ts'
import type { NodeEnvironment } from './host.ts'

/**
 * Capacities of a simulated swarm table: small enough to hash quickly, and large enough for the flood
 * scenarios.
 */
export const LIMITS: Limits = {
  torrents: 1024,
  extensions: 64,
  pages4: 128,
  pages6: 64,
  pagesTags: 64,
  directoryWords: 4096,
  access: 16,
  details: false,
}

/** The minimum announce interval, for runs in which silent peers expire. */
const SHORT_INTERVAL_SECONDS = 10

export const drawBootstrapRecord = (random: Random, expires: boolean): BootstrapRecord => {
  const short = { intervalSeconds: SHORT_INTERVAL_SECONDS, intervalMaxSeconds: SHORT_INTERVAL_SECONDS }
  return {
    clusterId: Buffer.from(random.bytes(16)).toString('hex'),
    hashSeed: random.nextUint32() | 0,
    idKey: [random.nextUint32() | 0, random.nextUint32() | 0],
    limits: LIMITS,
    settings: { ...DEFAULT_SETTINGS, allowPrivate: 'on', passkeys: 'optional', ...(expires ? short : {}) },
    hashKey: [
      random.nextUint32() | 0,
      random.nextUint32() | 0,
      random.nextUint32() | 0,
      random.nextUint32() | 0,
    ],
    level: 1,
  }
}

/** Returns the bootstrap record for a cluster at version `clusterVersion`. */
export const bootstrapRecordAt = (
  { hashKey, ...record }: BootstrapRecord,
  clusterId: string,
  clusterVersion: number,
): BootstrapRecord => ({
  ...record,
  clusterId,
  level: clusterVersion,
  ...(clusterVersion < 2 ? {} : { hashKey: hashKey! }),
})

/** Creates the production bootstrap flow for a simulated node. */
export const simulatedBootstrap = (
  environment: NodeEnvironment,
  log: LogStore,
  query: (address: string, query: Uint8Array) => Promise<Uint8Array>,
  pause: (ms: number) => Promise<void>,
): Newborn =>
  new Newborn({
    log,
    name: environment.name,
    address: environment.address,
    initialMembers: environment.initialMembers,
    join: environment.join,
    learner: false,
    query,
    randomWord: () =>
      environment.canary === 'repeats-ids' && environment.join !== null
        ? 7
        : environment.random.nextUint32() | 0,
    maxClusterVersion: environment.maxClusterVersion,
    createBootstrapRecord: (clusterId, clusterVersion) =>
      environment.createBootstrapRecord(clusterId, clusterVersion),
    checkCompatibility: () => null,
    pause,
    onStatus: () => {},
  })
