// Checks every announce rule over every protocol against real tracker processes, at the shard that owns the
// torrent and at one that forwards it. After each rule, the metrics must have counted each announce exactly
// once. `npm run test:slow -- --verbose tracker/test/conformance` prints the table.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { until } from '@skep/testing/harness/wait.ts'
import { ACCESS_RULES, issuePasskeys } from './access-rules.ts'
import { type Action, Cell, type ProtocolName, type Rule } from './cell.ts'
import { Deployment } from './deployment.ts'
import { FAULT_RULES, MULTICAST_NOT_FORWARDED, ROUTING_RULE } from './fault-rules.ts'
import { PROTOCOLS } from './protocols.ts'
import { SITE_RULES } from './site-rules.ts'
import { SWARM_RULES } from './swarm-rules.ts'

const RULES = [ROUTING_RULE, ...SWARM_RULES, ...ACCESS_RULES, ...SITE_RULES, ...FAULT_RULES]
const PROTOCOL_NAMES = Object.keys(PROTOCOLS) as ProtocolName[]
const DEFAULT_SETTINGS = {
  numwantDefault: 50,
  numwantMax: 200,
  allowPrivateIps: 'ALLOW_PRIVATE_IPS_AUTO',
  passkeys: 'PASSKEY_MODE_OFF',
  presence: false,
  hideOwnPeers: false,
  allowClients: '',
  denyClients: '',
}
/** How long the metrics may take to count an announce that got no response. */
const COUNT_TIMEOUT_MS = 15_000

const deployment = new Deployment()
let activeSettings: object | undefined
const tableRows: string[] = []
const reasons: string[] = []

before(() => deployment.start(issuePasskeys))

after(async () => {
  await deployment.stop()
  const legend =
    'Each cell is "at the owner / forwarded". [n] is a deliberate difference, and -n does not apply.'
  const header = [
    `| Rule | ${PROTOCOL_NAMES.join(' | ')} |`,
    `|${' --- |'.repeat(PROTOCOL_NAMES.length + 1)}`,
  ]
  console.log(
    [legend, '', ...header, ...tableRows, '', ...reasons.map((text, i) => `${i + 1}. ${text}`)].join('\n'),
  )
})

for (const rule of RULES)
  test(rule.name, async (t) => {
    if (rule.needsSmallDisk && !deployment.hasSmallDisk)
      return t.skip('root: needed to mount a small file system')
    if (rule.settings !== activeSettings) {
      activeSettings = rule.settings
      await deployment.cluster.control('ChangeSettings', { ...DEFAULT_SETTINGS, ...rule.settings })
      await deployment.waitForConfiguration()
    }
    const cells: Cell[] = []
    for (const name of PROTOCOL_NAMES)
      for (const isForwarded of [false, true])
        cells.push(new Cell(deployment, name, isForwarded, await deployment.newTorrent()))
    // Open connections would keep the process alive after a failure.
    t.after(() => {
      for (const cell of cells) cell.close()
    })
    const errors = await checkCells(
      rule,
      cells.filter((cell) => !whyNotApplicable(rule, cell)),
    )
    const marks = cells.map((cell) => (errors.has(cell) ? 'FAILED' : markOf(rule, cell)))
    tableRows.push(
      `| ${rule.name} | ${PROTOCOL_NAMES.map((_, i) => `${marks[2 * i]} / ${marks[2 * i + 1]}`).join(' | ')} |`,
    )
    assert.deepEqual(
      [...errors].map(
        ([{ name, isForwarded }, error]) => `${name}${isForwarded ? ', forwarded' : ''}: ${error}`,
      ),
      [],
    )
    if (FAULT_RULES.includes(rule)) await deployment.checkHealth()
  })

/** Runs all cells of a rule at the same time. Returns the errors of the cells that failed. */
async function checkCells(rule: Rule, cells: readonly Cell[]): Promise<Map<Cell, string>> {
  const errors = new Map<Cell, string>()
  await deployment.resetExpectedCounts()
  const runs = new Map(cells.map((cell) => [cell, stepsOf(rule, cell)]))
  for (;;) {
    const actions = await Promise.all(
      [...runs].map(([cell, run]) =>
        run.next().then(
          ({ value }) => value,
          (error: Error) => void errors.set(cell, error.stack!),
        ),
      ),
    )
    const action = actions.find((each) => each !== undefined)
    if (action === undefined) break
    await action(deployment, cells)
  }
  const isExact = async (): Promise<boolean> => (await deployment.miscounts()).length === 0
  if (errors.size === 0) await until('exact counts', COUNT_TIMEOUT_MS, isExact).catch(() => {})
  const miscounts = await deployment.miscounts()
  for (const cell of cells) {
    const wrong = [
      ...miscounts.filter((text) => text.startsWith(cell.protocol.label)),
      ...cell.unexpectedResponses,
    ]
    if (wrong.length > 0) errors.getOrInsert(cell, `miscounted or late: ${JSON.stringify(wrong)}`)
  }
  return errors
}

async function* stepsOf(rule: Rule, cell: Cell): AsyncGenerator<Action, void> {
  const run = rule.check(cell)
  if (run instanceof Promise) await run
  else yield* run
}

function whyNotApplicable(rule: Rule, cell: Cell): string | false {
  const isUnhandled = rule !== ROUTING_RULE && cell.name === 'multicast' && cell.isForwarded
  return rule.notApplicable?.(cell) || (isUnhandled && MULTICAST_NOT_FORWARDED)
}

function markOf(rule: Rule, cell: Cell): string {
  const numberOf = (reason: string): number => reasons.indexOf(reason) + 1 || reasons.push(reason)
  const reason = whyNotApplicable(rule, cell)
  if (reason !== false) return `-${numberOf(reason)}`
  return cell.differences.size === 0 ? 'ok' : `[${[...cell.differences].map(numberOf)}]`
}
