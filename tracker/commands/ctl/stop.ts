// Implements `skep ctl drain`, `stop` and `start`. `stop` does not wait for the process to exit.

import { setTimeout as wait } from 'node:timers/promises'
import { UsageError } from '@skep/runtime/command.ts'
import { FAILURE, TEMPORARY } from '@skep/runtime/exit-codes.ts'
import { durationBetween, parseArgument } from '@skep/runtime/options/arguments.ts'
import { State } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { YES_OPTION } from './confirmation.ts'
import type { CtlContext, CtlSubcommand } from './subcommand.ts'

export const STOP_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'drain',
    targetsOneReplica: () => true,
    summary: 'Prepare for shutdown: transfer leadership, fail readiness, keep serving.',
    options: [
      ['--for <duration>', 'How long to wait before the command returns. Default: 5s.'],
      ['--undo', 'Cancel the drain.'],
    ],
    run: drainReplica,
  },
  {
    name: 'stop',
    targetsOneReplica: () => true,
    summary: 'Shut down the replica cleanly.',
    options: [
      ['--drain', 'Drain the replica first.'],
      ['--for <duration>', 'With --drain: how long to drain. Default: 5s.'],
      ['--purge', 'Delete the log and snapshots after stopping.'],
      [
        '--standby',
        'Keep the control API, probes and web UI running, so that skep ctl start can restart the replica.',
      ],
      YES_OPTION,
    ],
    run: stopReplica,
  },
  {
    name: 'start',
    targetsOneReplica: () => true,
    summary: 'Restart a replica that was stopped with --standby.',
    run: startReplica,
  },
]

/** How long `skep ctl start` waits for the replica to serve announces. */
const REPLICA_START_TIMEOUT_MS = 60_000
const STATUS_POLL_INTERVAL_MS = 200
/** Default drain duration. */
const DEFAULT_DRAIN_DURATION = '5s'

/**
 * Transfers leadership and fails readiness, then keeps serving for `--for`. The replica can then be stopped.
 */
async function drainReplica(context: CtlContext): Promise<void> {
  const { client, options, printResult } = context
  const undo = options.undo === true
  const { message } = await client.drain({
    forMs: undo ? 0 : parseDrainDurationMs(options.for),
    undo,
  })
  printResult({ message }, message)
}

/** Stops the replica, optionally after a drain. */
async function stopReplica(context: CtlContext): Promise<void> {
  const { client, json, options, print, printResult } = context
  if (options.drain !== true && options.for !== undefined) throw new UsageError('--for requires --drain')
  if (options.drain === true) {
    const { message } = await client.drain({
      forMs: parseDrainDurationMs(options.for),
    })
    if (!json) print(message)
  }
  const keepControl = options.standby === true
  if (keepControl && options.purge === true) throw new UsageError('--standby and --purge cannot be combined')
  await client.stop({ purge: options.purge === true, keepControl })
  printResult(
    {},
    keepControl ? 'the replica is stopping; restart it with skep ctl start' : 'the replica is stopping',
  )
}

/** Starts a stopped replica and waits until it serves, or prints why it does not. */
async function startReplica({ client, printResult }: CtlContext): Promise<number | undefined> {
  await client.start({})
  const deadline = performance.now() + REPLICA_START_TIMEOUT_MS
  for (;;) {
    const { name, state, notReady } = await client.status({})
    if (state === State.SERVING) {
      printResult({ name }, `${name} is serving`)
      return undefined
    }
    if (state === State.STOPPED || performance.now() > deadline) {
      printResult({ name, notReady }, `${name} is not serving: ${notReady}`)
      return state === State.STOPPED ? FAILURE : TEMPORARY
    }
    await wait(STATUS_POLL_INTERVAL_MS)
  }
}

function parseDrainDurationMs(text = DEFAULT_DRAIN_DURATION): number {
  return parseArgument('--for', text, durationBetween(0, 600_000))!
}
