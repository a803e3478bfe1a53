// Decides how many TLS workers a replica may start.

import { availableParallelism } from 'node:os'
import type { Logger } from '@skep/runtime/log.ts'
import { largestFittingMemoryMiB } from '../../config/memory.ts'
import type { TlsWorkerOptions } from '../../frontend/http/tls/workers.ts'
import { readCpuLimit } from '../stats/utilization.ts'

/** The main thread cannot serve the requests of more workers. */
const MAX_WORKERS = 8
/** This many fit into the memory that every replica needs in addition to its table. */
const WORKERS_WITHIN_OVERHEAD = 2
const WORKER_MIB = 32

/** `cores` may be a fraction. `spareMiB` is the memory beyond what the replica needs without workers. */
export function tlsWorkerLimitOf(cores: number, spareMiB: number): number {
  const fittingCount = WORKERS_WITHIN_OVERHEAD + Math.max(0, spareMiB) / WORKER_MIB
  return cores < 2 ? 0 : Math.floor(Math.min(MAX_WORKERS, cores, fittingCount))
}

export function tlsWorkerOptionsOf(tableMiB: number, log: Logger): TlsWorkerOptions {
  const forcedCount = Number(process.env.SKEP_TEST_TLS_WORKERS)
  return {
    readLimit: () =>
      tlsWorkerLimitOf(
        Math.min(availableParallelism(), readCpuLimit()),
        largestFittingMemoryMiB() - tableMiB,
      ),
    ...(forcedCount >= 0 && { forcedCount }),
    onError: (err) => log.error({ err }, 'a TLS worker failed, and its connections are closed'),
  }
}
