// Entry points of `skep tracker` and `skep start`. They read the configuration, run a replica until a signal
// or stop request, and turn every failure into a log message and an exit code.

import { ExitError, newCommand } from '@skep/runtime/command.ts'
import { INTERNAL, OK, REMOVED, UNAVAILABLE } from '@skep/runtime/exit-codes.ts'
import { registerInstance } from '@skep/runtime/instances.ts'
import { type Logger, openLogger } from '@skep/runtime/log.ts'
import { STANDARD_OUTPUT } from '@skep/runtime/output.ts'
import { catchSignals, ForcedExitError, type Signals } from '@skep/runtime/signals.ts'
import { networkKeyPath } from '../../admin/keys/network-key.ts'
import { OverridableConfig, readOverrides } from '../../config/overrides.ts'
import { addConfigFlags, resolveTrackerConfig } from '../../config/table.ts'
import type { TrackerConfig } from '../../config/types.ts'
import { ListenError } from '../../frontend/http/listen-error.ts'
import { UdpOpenError } from '../../frontend/udp/start.ts'
import { ReplicaFailed } from '../../replica-thread/handle.ts'
import { type RunningReplica, runReplica } from '../../server/startup/replica.ts'
import type { StandbyReplica } from '../../server/startup/standby.ts'
import { forceExitIfFileReadHangs } from '../../threads/exit.ts'
import { type AgentSupervisor, addAgentFlags, agentArgs, type ReplicaEndpoints, startAgent } from './agent.ts'
import { singleReplicaBanner, skepVersion, startingMessage } from './banner.ts'
import {
  addReplicasFlag,
  type ReplicaReadyMessage,
  replicaCountOf,
  runCluster,
  shardCountOf,
} from './cluster.ts'
import { trackerInstanceOf } from './instance.ts'

/** Runs `skep tracker`, the server command. It logs its addresses in one line when it is ready. */
export const trackerCommand = (args: string[]): Promise<number> =>
  runServerCommand(
    'skep tracker',
    'Run one tracker replica as a service.',
    args,
    'auto',
    (running, id, config, log) => {
      const { ports, hosts } = running
      log.info({ id, ...ports, hosts, dataDir: config.dataDir }, 'serving')
      // Tell the parent process, `skep start --replicas`, that this replica is serving.
      process.send?.({
        ...endpointsOf(running),
        shortId: id,
        controlPort: ports.control,
        passkeys: running.settings().passkeys,
      } satisfies ReplicaReadyMessage)
    },
  )

/** Runs `skep start`, the interactive command. It prints a welcome banner followed by the log. */
export const startCommand = (args: string[]): Promise<number> =>
  runServerCommand(
    'skep start',
    'Run a tracker in this terminal. Ctrl-C stops it.',
    args,
    'pretty',
    (running, id, config) => {
      STANDARD_OUTPUT.write(singleReplicaBanner(running, id, config))
    },
  )

const endpointsOf = ({ hosts, ports, settings }: RunningReplica): ReplicaEndpoints => ({
  hosts,
  udpPort: ports.udp,
  httpPort: ports.http,
  allowPrivate: settings().allowPrivate,
})

/** Called whenever the replica has started to serve, also after standby. `id` is its numeric ID (`--id`). */
type OnServing = (running: RunningReplica, id: number, config: TrackerConfig, log: Logger) => void

async function runServerCommand(
  name: string,
  description: string,
  args: string[],
  format: 'auto' | 'pretty',
  onServing: OnServing,
): Promise<number> {
  const parsed = addConfigFlags(newCommand(name, description))
  if (format === 'pretty') addAgentFlags(addReplicasFlag(parsed))
  await parsed.parseAsync(args, { from: 'user' })
  const configured = resolveTrackerConfig(parsed, process.env, readOverrides)
  const { config, configText } = configured
  if (configText !== null) {
    process.stdout.write(configText)
    return OK
  }
  const replicas = format === 'pretty' ? replicaCountOf(parsed) : 1
  const shards = format === 'pretty' ? shardCountOf(parsed) : 1
  const agent = format === 'pretty' ? agentArgs(parsed, configured, process.env) : null
  if (replicas * shards > 1) {
    return await runCluster(configured, { replicas, shards }, agent)
  }
  process.title = `skep ${config.name}`
  const logFormat = config.logFormat === 'auto' ? format : config.logFormat
  const log = openLogger({ level: config.logLevel, format: logFormat, name: config.name })
  const signals = catchSignals()
  if (format === 'pretty') STANDARD_OUTPUT.write(startingMessage(config))
  if (signals.startupSignal.aborted) {
    log.info('stopped')
    return OK
  }
  // This affects the whole process, so the library leaves it out.
  void import('../../threads/release-memory.ts').then(
    (native) => native.startMemoryTrimming(),
    () => {},
  )
  let localAgent: AgentSupervisor | null = null
  try {
    const { startupSignal: signal } = signals
    const running = await Promise.race([
      runReplica({
        overridableConfig: new OverridableConfig(configured),
        allowFaultsOnLoopback: format === 'pretty',
        version: skepVersion(),
        log,
        signal,
        onListening: (...ports) => registerInstance(trackerInstanceOf(config, ...ports), log),
      }),
      signals.second,
    ])
    const early = Promise.race([running.failed, running.stopOrStartRequested, signals.first]).then(
      () => false,
    )
    if (
      await Promise.race([early, running.whenServingAnnounces.then(() => !signals.startupSignal.aborted)])
    ) {
      for (const warning of running.warnings) log.warn(warning)
      onServing(running, await running.shortId(), config, log)
      if (agent !== null) {
        localAgent = await startAgent(agent, [endpointsOf(running)], {
          replicaName: config.name,
          dataDir: config.dataDir,
          controlPort: running.ports.control,
          passkeys: running.settings().passkeys,
          networkKeyFile: networkKeyPath(config.dataDir, config.networkKeyFile),
        })
      }
    }
    return await forceExitIfFileReadHangs(
      await runUntilExit(running, localAgent, onServing, config, signals, log),
    )
  } catch (error) {
    if (error instanceof ReplicaFailed && error.kind === 'stopped') {
      log.info('stopped')
      return await forceExitIfFileReadHangs(OK)
    }
    return await forceExitIfFileReadHangs(logFatalAndGetExitCode(error, config, log))
  }
}

/**
 * Runs until a signal, a stop request or a failure, including any restarts from standby. Returns the exit
 * code.
 */
async function runUntilExit(
  running: RunningReplica,
  localAgent: AgentSupervisor | null,
  onServing: OnServing,
  config: TrackerConfig,
  signals: Signals,
  log: Logger,
): Promise<number> {
  const end = await Promise.race([
    signals.first.then((signal) => ({ reason: signal, purge: false, stays: false })),
    running.stopOrStartRequested.then((request) => {
      const { purge, keepControl: stays } = { keepControl: false, purge: false, ...request }
      return { reason: 'control API', purge, stays }
    }),
    running.failed,
  ])
  if (end instanceof Error) {
    // The caller exits the process, which also stops the parts that are still running.
    return logFatalAndGetExitCode(end, config, log)
  }
  log.info({ reason: end.reason, purge: end.purge }, 'stopping')
  if (end.stays) {
    const next = await waitInStandby(await running.enterStandby(), signals, log)
    if (next instanceof Error) return logFatalAndGetExitCode(next, config, log)
    if (next !== null) {
      void next.whenServingAnnounces.then(async () => {
        localAgent?.updateReplica(0, endpointsOf(next))
        onServing(next, await next.shortId().catch(() => 0), config, log)
      })
      return await runUntilExit(next, localAgent, onServing, config, signals, log)
    }
    await Promise.race([localAgent?.stop(), signals.second])
    log.info('stopped')
    return OK
  }
  // Stop the agent first, so that the tracker still receives its `stopped` announces.
  await Promise.race([localAgent?.stop(), signals.second])
  await Promise.race([running.stop({ purge: end.purge }), signals.second])
  log.info('stopped')
  // A distinct exit code tells a supervisor not to restart a removed replica.
  return running.removalReason() !== '' && !end.purge ? REMOVED : OK
}

/**
 * Waits in standby (stopped, with the control API still up). Returns the restarted replica, an error, or null
 * if it was told to exit.
 */
async function waitInStandby(
  standby: StandbyReplica<RunningReplica>,
  signals: Signals,
  log: Logger,
): Promise<RunningReplica | Error | null> {
  log.info(
    'in standby: only the control API, probes and web UI are running; restart the replica with skep ctl start',
  )
  for (;;) {
    const event = await Promise.race([signals.first, standby.stopOrStartRequested, standby.failed])
    if (event instanceof Error) return event
    if (typeof event === 'string' || event.kind === 'stop') {
      await Promise.race([standby.stop(), signals.second])
      return null
    }
    try {
      return await Promise.race([standby.start(), signals.second])
    } catch (error) {
      if (error instanceof ForcedExitError) throw error
      log.error(`the replica failed to start: ${(error as Error).message}`)
    }
  }
}

/** Logs a fatal error and returns the exit code for its cause. */
function logFatalAndGetExitCode(error: unknown, config: TrackerConfig, log: Logger): number {
  const { code, syscall } = error as NodeJS.ErrnoException
  if (error instanceof ReplicaFailed && error.kind === 'port') {
    const reason = `cannot be opened: ${error.message}`
    log.fatal(
      `replica port ${config.replicaPort} on ${config.replicaHost} ${reason}; change it with --replica-port or --replica-host`,
    )
    return UNAVAILABLE
  }
  if (error instanceof ReplicaFailed) {
    const bug = error.exitCode === INTERNAL
    log.fatal(bug ? { err: error } : {}, `${error.message}${bug ? ' Please report this.' : ''}`)
    return error.exitCode
  }
  if (error instanceof UdpOpenError || error instanceof ListenError) {
    log.fatal(error.message)
    return UNAVAILABLE
  }
  if (error instanceof ExitError) {
    log.fatal(error.message)
    return error.exitCode
  }
  if (error instanceof ForcedExitError) {
    log.fatal(error.message)
    return OK + 130
  }
  if (syscall === 'listen' || syscall === 'getaddrinfo') {
    const reason = code === 'EADDRINUSE' ? 'is already in use' : `cannot be opened: ${code}`
    log.fatal(
      `control API port ${config.controlPort} on ${config.controlHost} ${reason}; change it with --control-port or --control-host`,
    )
    return UNAVAILABLE
  }
  log.fatal({ err: error }, 'the replica failed with an internal error')
  return INTERNAL
}
