// Starts and stops a complete agent, from its directories to its control port. Only one agent can use a data
// directory at a time.

import { dirname, resolve } from 'node:path'
import type { Logger } from '@skep/cli/log.ts'
import type { PairingOffer } from '@skep/wire/agent/control.ts'
import { newAddressPolicy } from '../discovery/address-policy.ts'
import type { AgentConfig } from '../options.ts'
import type { SessionContext } from '../session/context.ts'
import { CommandHandler } from '../session/handlers.ts'
import { DEFAULT_ADD_OPTIONS, Session } from '../session/session.ts'
import type { TorrentSource } from '../session/sources.ts'
import { AllowedPaths } from '../session/state/allowed-paths.ts'
import { agentStoppingError } from '../session/state/errors.ts'
import { distinctApiEndpoints, reportAgentName } from '../session/tracker-api.ts'
import { FreeSpaceMonitor } from '../storage/fs/free-space.ts'
import { makeFolder, makePrivateFolder } from '../storage/fs/state-files.ts'
import { Boundary } from '../storage/guard/boundary.ts'
import { openPublishDir, watchPublishFolder } from '../watchers/publish-dir.ts'
import { watchFolder } from '../watchers/watch-dir.ts'
import { openControlApi } from './api.ts'
import { lockDataDir } from './data-dir-lock.ts'
import { openSharedServices } from './services.ts'

/**
 * The context for starting an agent. `isDefault` tells which options the user did not set, so that a fallback
 * may be chosen.
 */
export type StartupContext = {
  readonly config: AgentConfig
  readonly isDefault: (key: keyof AgentConfig) => boolean
  readonly version: string
  readonly log: Logger
  /** Connect API URLs to notify of published torrents, in addition to those derived from HTTP trackers. */
  readonly services?: readonly string[]
  /** The tracker cluster that runs alongside the agent, if any. The web UI shows its status. */
  readonly cluster?: { readonly origins: readonly string[]; readonly tokenFile: string } | null
  /** Cleanup functions, which run in reverse order at shutdown. */
  readonly cleanups: (() => unknown)[]
}

export type RunningAgent = {
  /** The control address, as `HOST:PORT`. */
  readonly control: string
  readonly listenPort: number
  readonly downloadDir: string
  /** Creates a code for pairing a device. */
  offer(): PairingOffer
  /** Stops the agent. Waits a few seconds at most for `stopped` announces to reach the trackers. */
  stop(): Promise<void>
}

/** Thrown if another agent is using the data directory. */
export class DataDirInUseError extends Error {}

/** Returns the directories that torrents may use, and those that hold Skep's own state. */
function directoryBoundaryOf({ config, cluster }: StartupContext): Boundary {
  const { dataDir } = config
  // `skep start` puts the agent's data directory inside the tracker's.
  const reserved = cluster ? [dataDir, dirname(resolve(dataDir))] : [dataDir]
  return new Boundary(allowedDirectories(config), reserved)
}

/**
 * Starts an agent. Rejects if the data directory is in use, a port cannot be bound, an option is invalid, or
 * a file system call fails.
 */
export async function openAgent(options: Omit<StartupContext, 'cleanups'>): Promise<RunningAgent> {
  const context: StartupContext = { ...options, cleanups: [] }
  const { config, cleanups } = context
  const { dataDir, maxDown, maxUp } = config
  const downloadDir = resolve(config.downloadDir)
  const stop = async (): Promise<void> => {
    for (const end of cleanups.splice(0).reverse()) await end()
  }
  try {
    await makePrivateFolder(dataDir)
    await makeFolder(downloadDir)
    const unlock = lockDataDir(dataDir)
    if (unlock === null)
      throw new DataDirInUseError(`${dataDir} is in use by another agent; change --data-dir`)
    cleanups.push(unlock)

    const boundary = directoryBoundaryOf(context)
    const shared = await openSharedServices(context, boundary)
    const session = new Session({ context: shared, dataDir, limits: { down: maxDown, up: maxUp } })
    await session.open()
    cleanups.push(() => session.stop())
    const services = distinctApiEndpoints(context.services ?? [], shared.extraTrackers)
    if (config.name !== null)
      cleanups.push(reportAgentName(shared, services, config.name, () => session.rows()))

    if (config.watchDir !== null) {
      const add = (found: TorrentSource): Promise<unknown> =>
        session.add(found, { ...DEFAULT_ADD_OPTIONS, folder: downloadDir })
      cleanups.push(await watchFolder({ folder: config.watchDir, add, log: options.log }))
    }

    const commands = await openCommandHandler(context, shared, session, boundary)
    const control = await openControlApi(context, {
      agent: commands,
      totals: () => shared.peers.totals(),
      dht: () => shared.dht?.view() ?? null,
    })
    return {
      control: control.address,
      offer: control.offer,
      listenPort: shared.peers.port,
      downloadDir,
      stop,
    }
  } catch (error) {
    await stop()
    throw error
  }
}

/** Creates the handler of control commands, and starts publishing `--publish-dir` through it. */
async function openCommandHandler(
  context: StartupContext,
  shared: SessionContext,
  session: Session,
  boundary: Boundary,
): Promise<CommandHandler> {
  const { config, cleanups } = context
  const downloadDir = resolve(config.downloadDir)
  const folder = config.publishDir === null ? null : await openPublishDir(config.publishDir, config)
  const allowedPaths = new AllowedPaths(allowedDirectories(config), boundary)
  const freeSpace = new FreeSpaceMonitor(downloadDir)
  await freeSpace.refresh()
  const stopping = new AbortController()
  let publishing = Promise.resolve()
  cleanups.push(() => {
    stopping.abort(agentStoppingError())
    return publishing
  })
  const commands = new CommandHandler({
    freeSpace,
    signal: stopping.signal,
    context: shared,
    session,
    allowedPaths,
    downloadDir,
    name: config.name ?? 'agent',
    version: context.version,
    services: context.services ?? [],
    hasCluster: (context.cluster ?? null) !== null,
    addressPolicy: (url) => newAddressPolicy([url]),
  })
  if (folder !== null)
    publishing = watchPublishFolder({
      folder,
      log: context.log,
      signal: stopping.signal,
      torrents: () =>
        Array.from(session.entries.values(), ({ record, files }) => ({
          ...record,
          names: files?.paths ?? record.names,
        })),
      publish: (origin, hybridHash) => commands.publishFromDir(origin, hybridHash),
      remove: async (infoHash) => void (await session.remove(session.find([infoHash]), false)),
    })
  return commands
}

const allowedDirectories = ({ downloadDir, shareDirs, publishDir }: AgentConfig): string[] => [
  downloadDir,
  ...shareDirs,
  ...(publishDir === null ? [] : [publishDir]),
]
