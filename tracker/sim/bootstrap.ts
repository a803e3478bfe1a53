// Bootstrap of a simulated cluster: a small table that is cheap to compare, and settings drawn from the seed.
// The table never fills up; capacity is tested elsewhere.

import type { Random } from '@skep/testing/sim/random.ts'
import type { LogStore } from '../replica/log/log.ts'
import { Bootstrap } from '../replica/membership/bootstrap/flow.ts'
import type { BootstrapRecord } from '../swarm/entries/entry.ts'
import { MAX_CLUSTER_VERSION } from '../swarm/table/cluster-version.ts'
import type { TableLimits } from '../swarm/table/layout.ts'
import { DEFAULT_SETTINGS } from '../swarm/table/settings.ts'
import type { NodeEnvironment } from './host.ts'

/**
 * Capacities of a simulated swarm table: small enough to hash quickly, and large enough for the flood
 * scenarios.
 */
export const SIMULATED_TABLE_LIMITS: TableLimits = {
  torrents: 1024,
  extensions: 64,
  pages4: 128,
  pages6: 64,
  pagesTags: 64,
  directoryWords: 4096,
  access: 16,
  details: false,
}

/** The shortest allowed announce interval, used in simulations in which silent peers expire. */
const MIN_ANNOUNCE_INTERVAL_SECONDS = 10

export const randomBootstrapRecord = (random: Random, expires: boolean): BootstrapRecord => {
  const short = {
    intervalSeconds: MIN_ANNOUNCE_INTERVAL_SECONDS,
    intervalMaxSeconds: MIN_ANNOUNCE_INTERVAL_SECONDS,
  }
  return {
    clusterId: Buffer.from(random.bytes(16)).toString('hex'),
    idKey: [random.nextUint32() | 0, random.nextUint32() | 0],
    limits: SIMULATED_TABLE_LIMITS,
    settings: { ...DEFAULT_SETTINGS, allowPrivate: 'on', passkeys: 'optional', ...(expires ? short : {}) },
    hashKey: [
      random.nextUint32() | 0,
      random.nextUint32() | 0,
      random.nextUint32() | 0,
      random.nextUint32() | 0,
    ],
    clusterVersion: MAX_CLUSTER_VERSION,
  }
}

/** Creates the production bootstrap flow for a simulated node. */
export const createBootstrapFlowForNode = (
  environment: NodeEnvironment,
  log: LogStore,
  sendQuery: (address: string, query: Uint8Array) => Promise<Uint8Array>,
  pause: (ms: number) => Promise<void>,
): Bootstrap =>
  new Bootstrap({
    log,
    name: environment.name,
    address: environment.address,
    initialMembers: environment.initialMembers,
    joinAddresses: environment.joinAddresses,
    joinsAsPermanentLearner: false,
    sendQuery,
    randomUint32: () =>
      environment.injectedBug === 'repeats-ids' && environment.joinAddresses !== null
        ? 7
        : environment.random.nextUint32() | 0,
    maxClusterVersion: environment.maxClusterVersion,
    createBootstrapRecord: (clusterId, clusterVersion) =>
      environment.createBootstrapRecord(clusterId, clusterVersion),
    findIncompatibility: () => null,
    pause,
    onStatusMessage: () => {},
  })
