// Lists the scenarios of `npm run e2e -- agent` in execution order.

import { CLIENTS, type Client } from '@skep/testing/harness/clients/programs.ts'
import { interopScenarios } from './clients.ts'
import { CONTROL_SCENARIOS } from './control.ts'
import { DISCOVERY_SCENARIOS } from './discovery.ts'
import { FAULT_SCENARIOS } from './faults.ts'
import type { Scenario } from './fixture.ts'
import { LIMIT_SCENARIOS } from './limits.ts'
import { defaultPublishScenario } from './publish.ts'
import { utpScenarios } from './utp.ts'
import { VPN_SCENARIOS } from './vpn.ts'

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
