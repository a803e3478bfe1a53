// What each scenario over loopback receives.

import type { Bench } from '../runner.ts'
import type { BenchClient } from './clients.ts'
import type { TransferContext } from './transfer.ts'

export type Fixture = {
  readonly bench: Bench
  readonly context: TransferContext
  readonly clients: BenchClient[]
  readonly contentDir: string
}
