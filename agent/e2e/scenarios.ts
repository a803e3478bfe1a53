// Lists the scenarios of `npm run e2e -- agent` in execution order.

import { CLIENTS, type Client } from '@skep/testing/harness/clients/programs.ts'
import { interopScenarios } from './clients.ts'
import { CONTROL_SCENARIOS } from './control.ts'
import { DISCOVERY_SCENARIOS } from './discovery.ts'
import { FAULT_SCENARIOS } from './faults.ts'
import type { Fixture } from './fixture.ts'
import { LIMIT_SCENARIOS } from './limits.ts'
import { defaultPublishScenario } from './publish.ts'
import { utpScenarios } from './utp.ts'
import { VPN_SCENARIOS } from './vpn.ts'

export type Scenario = {
  readonly name: string
  /** True if the scenario is fast and stable enough for `--quick`, which runs on every change. */
  readonly quick?: true
  /** True if the scenario needs libtorrent's Python binding. */
  readonly libtorrent?: true
  /** Runs the scenario. Resolves to a short summary, or rejects with the expectation that failed. */
  run(fixture: Fixture): Promise<string>
}

export function scenariosWith(clients: readonly Client[]): Scenario[] {
  return [
    ...interopScenarios(clients),
    ...clients.filter((client) => CLIENTS.includes(client)).map(defaultPublishScenario),
    ...utpScenarios(clients),
    ...DISCOVERY_SCENARIOS,
    ...LIMIT_SCENARIOS,
    ...CONTROL_SCENARIOS,
    ...FAULT_SCENARIOS,
    ...VPN_SCENARIOS,
  ]
}
