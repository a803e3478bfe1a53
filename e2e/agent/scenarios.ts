// All scenarios of `npm run e2e:agent`, in the order in which they are played. Refuses: one without a name by
// which it can be played alone.

import type { Client } from '../clients/programs.ts'
import { withClients } from './clients.ts'
import { CONTROLLED } from './controlled.ts'
import { FAULTS } from './faults.ts'
import { FINDING } from './finding.ts'
import { LIMITS } from './limits.ts'
import { defaultPublish } from './publishing.ts'
import type { Scene } from './scene.ts'

export type Scenario = {
  readonly name: string
  /** Quick and steady: for each change of the sources. */
  readonly quick?: true
  /** Needs libtorrent's binding. */
  readonly libtorrent?: true
  /** Resolves to what was seen, in a few words; rejects with what was not. */
  play(scene: Scene): Promise<string>
}

export const scenariosWith = (clients: readonly Client[]): Scenario[] => [
  ...withClients(clients),
  ...clients.filter(({ name }) => name !== 'webtorrent').map(defaultPublish),
  ...FINDING,
  ...LIMITS,
  ...CONTROLLED,
  ...FAULTS,
]
