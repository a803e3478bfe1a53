// Executes control protocol commands against the session. Paths are checked against the allowed directories
// before they are used.

import { existsSync } from 'node:fs'
import type {
  AgentRow,
  Command,
  Details,
  DetailsPart,
  Results,
  TorrentRow,
} from '@skep/wire/agent/control.ts'
import { publicUrl, shareableUrl, skepPasskeyOf, withPersonalUrls } from '@skep/wire/tracker/announce-url.ts'
import type { AgentCommand, ControlledAgent, MediaFile } from '../api/agent.ts'
import { CommandError } from '../api/auth/command-error.ts'
import { createTorrent } from '../create/create.ts'
import type { AddressPolicy } from '../discovery/address-policy.ts'
import type { FreeSpaceMonitor } from '../storage/fs/free-space.ts'
import type { SessionContext } from './context.ts'
import { exportForSharing } from './export.ts'
import { DEFAULT_ADD_OPTIONS, type Session } from './session.ts'
import { readTorrent, resolveSource } from './sources.ts'
import type { AllowedPaths } from './state/allowed-paths.ts'
import { candidateOf } from './state/priorities.ts'
import type { PublishOrigin } from './state/state-store.ts'
import { keptFiles } from './status.ts'
import { distinctApiEndpoints, reportPublication } from './tracker-api.ts'

type HandledCommand = Exclude<Command, { command: AgentCommand }>
type CommandOf<C extends HandledCommand['command']> = Extract<HandledCommand, { command: C }>
type CommandResult = Results[keyof Results] | null

export type CommandHandlerOptions = {
  readonly session: Session
  readonly allowedPaths: AllowedPaths
  readonly downloadDir: string
  /** Free space monitor for the disk of `downloadDir`. */
  readonly freeSpace: FreeSpaceMonitor
  /** Returns the network access policy for a user-supplied URL. */
  readonly addressPolicy: (url: string) => AddressPolicy
  readonly context: Pick<
    SessionContext,
    'peers' | 'dht' | 'recordStore' | 'extraTrackers' | 'signer' | 'now' | 'log' | 'userAgent'
  >
  readonly name: string
  readonly version: string
  /** API URLs of the trackers in `extraTrackers`. */
  readonly services: readonly string[]
  /** True if a tracker cluster runs alongside the agent and is available to the web UI. */
  readonly hasCluster: boolean
  /** Aborted at shutdown. Long-running commands then reject with the signal's reason. */
  readonly signal: AbortSignal
}

export class CommandHandler implements ControlledAgent {
  private readonly options: CommandHandlerOptions
  /** Tracker URLs with passkeys hidden. The array is never replaced, so state patches do not resend it. */
  private readonly maskedTrackerUrls: readonly string[]

  constructor(options: CommandHandlerOptions) {
    this.options = options
    this.maskedTrackerUrls = options.context.extraTrackers.map(maskedUrl)
  }

  agentRow(): AgentRow {
    const { session, name, version, freeSpace, context, hasCluster } = this.options
    const { peers, dht } = context
    const nodes = dht?.view()
    return {
      name,
      version,
      listenPort: peers.port,
      freeBytes: freeSpace.freeBytes(),
      cluster: hasCluster,
      trackers: this.maskedTrackerUrls,
      dhtNodes: nodes === undefined ? null : (nodes[4]?.nodes.good ?? 0) + (nodes[6]?.nodes.good ?? 0),
      ...session.transferSummary(),
    }
  }

  torrentRows(): Iterable<TorrentRow> {
    return this.options.session.rows()
  }

  details(infoHash: string, parts: readonly DetailsPart[]): Details | null {
    return this.options.session.entries.get(infoHash)?.details(parts) ?? null
  }

  mediaFile(infoHash: string, file: number): MediaFile | null {
    return this.options.session.entries.get(infoHash)?.mediaFile(file) ?? null
  }

  /**
   * Runs a command. System call errors, such as a full disk or a missing permission, are reported to the user
   * as `impossible` rather than treated as bugs.
   */
  async run(command: HandledCommand, progress: (share: number) => void): Promise<CommandResult> {
    try {
      return await this.dispatch(command, progress)
    } catch (error) {
      const { syscall, message } = error as NodeJS.ErrnoException
      throw syscall === undefined ? error : new CommandError('impossible', message)
    }
  }

  private async dispatch(command: HandledCommand, progress: (share: number) => void): Promise<CommandResult> {
    const { session, allowedPaths } = this.options
    switch (command.command) {
      case 'add':
        return await this.addTorrent(command)
      case 'pause':
        await session.pause(session.find(command.torrents))
        return null
      case 'resume':
        await session.resume(session.find(command.torrents))
        return null
      case 'remove':
        if (command.adopted && !command.data)
          throw new CommandError('malformed', '`adopted` also needs `data`')
        return await session.remove(session.find(command.torrents), command.data, command.adopted)
      case 'label':
        await session.updateLabels(session.find(command.torrents), command.add, command.remove)
        return null
      case 'limit':
        return await this.setLimits(command)
      case 'settings': {
        const { down, up, alternative, slowSeeding } = command
        return await session.updateSettings({ down, up, alternative, slowSeeding })
      }
      case 'list':
        return { agent: this.agentRow(), torrents: [...this.torrentRows()] }
      case 'show':
        return session.find([command.torrent])[0]!.details(command.parts)
      case 'export':
        return await this.exportTorrent(command)
      case 'publish':
        return await this.publish(command, progress)
      case 'browse':
        return await allowedPaths.listDirectory(command.path)
      case 'verify':
        await Promise.all(session.find(command.torrents).map((entry) => entry.verify(command.overwrite)))
        return null
      case 'prioritize':
        await session.find([command.torrent])[0]!.prioritize(command)
        return null
      case 'add-peers':
        session.find([command.torrent])[0]!.connect(command.peers.map(candidateOf))
        return null
      case 'move':
        return keptFiles(
          await session.find([command.torrent])[0]!.move(await allowedPaths.resolveAllowed(command.folder)),
        )
      case 'rename':
        return keptFiles(await session.find([command.torrent])[0]!.rename(command.file, command.name))
    }
  }

  private async addTorrent({
    source,
    start,
    folder,
    trackers = [],
    sequential,
    labels,
    overwrite,
  }: CommandOf<'add'>): Promise<CommandResult> {
    const { session, allowedPaths, downloadDir, addressPolicy } = this.options
    const outputPath = await allowedPaths.resolveAllowed(folder ?? downloadDir)
    const found = await resolveSource(source, addressPolicy, this.options.context.userAgent)
    const added = await session.add(found, {
      folder: outputPath,
      sequential,
      trackers,
      labels,
      overwrite,
      whole: false,
      paused: start === 'paused',
      untilMetadata: start === 'metadata',
    })
    const actual = session.entries.get(added.infoHash)?.record.folder ?? outputPath
    return folder === undefined || actual === outputPath ? added : { ...added, existingFolder: actual }
  }

  /**
   * Publishes an entry of --publish-dir as a v1 torrent and resolves to its magnet link. If an earlier
   * version published the same content as a hybrid torrent with the info-hash `hybridHash`, it stays hybrid
   * so that existing links keep working.
   */
  async publishFromDir(origin: PublishOrigin, hybridHash: string | undefined): Promise<string> {
    const { path } = origin
    const { context, signal } = this.options
    const hybrid =
      hybridHash === undefined
        ? null
        : await createTorrent({ path, version: 'hybrid', hashPool: context.peers.disk.hashPool, signal })
    const version = hybrid?.ok && hybrid.metainfo.infoHashV1!.toHex() === hybridHash ? 'hybrid' : 'v1'
    return (await this.publish({ path, version, private: false, passkeys: false }, () => {}, origin)).magnet
  }

  private async publish(
    command: Omit<CommandOf<'publish'>, 'command' | 'id'>,
    progress: (share: number) => void,
    origin: PublishOrigin | null = null,
  ): Promise<Results['publish']> {
    const { session, allowedPaths, context, version, signal } = this.options
    const { name, comment, pieceLengthBytes } = command
    // The web UI sends the agent's own trackers back with their passkeys hidden, so restore the full URLs.
    const trackers = (command.trackers ?? []).map((url) =>
      url.endsWith(MASKED_PATH) ? (context.extraTrackers[this.maskedTrackerUrls.indexOf(url)] ?? url) : url,
    )
    const trackerUrls = trackers.length > 0 ? trackers : context.extraTrackers
    const path = await allowedPaths.resolveAllowed(command.path)
    if (await allowedPaths.boundary.containsReserved(path))
      throw new CommandError(
        'forbidden',
        `cannot publish ${command.path}: it contains Skep's data directory, with its secret keys`,
      )
    if (!existsSync(path)) throw new CommandError('unknown', `${command.path}: no such file or directory`)
    const writer = session.entries.values().find(({ files }) => files?.isDownloadingInto(path))
    if (writer !== undefined)
      throw new CommandError(
        'impossible',
        `cannot publish ${command.path}: ${writer.record.name} is still downloading there. Wait until it is complete, or remove it`,
      )
    const hashedSinceMs = Date.now()
    const created = await createTorrent({
      path,
      version: command.version,
      private: command.private,
      name,
      comment,
      pieceLengthBytes,
      progress,
      signal,
      hashPool: context.peers.disk.hashPool,
      createdBy: `Skep ${version}`,
      createdAt: Math.floor(context.now() / 1000),
    })
    if (!created.ok) throw new CommandError('impossible', created.reason)
    const original = {
      bytes: created.bytes,
      contents: created.metainfo,
      tiers: trackerUrls.map((url) => [url]),
      isOwn: true,
    }
    const { bytes, ...sharing } = exportForSharing(original, command.passkeys)
    // Announces restore the passkeys from the current options, so a renewed passkey takes effect.
    const tiers = trackerUrls.map((url) => [skepPasskeyOf(url) === null ? url : publicUrl(url)])
    const found = { ...readTorrent(bytes), tiers }
    const { infoHash, known } = await session.add(found, {
      ...DEFAULT_ADD_OPTIONS,
      folder: created.folder,
      whole: true,
      names: Object.fromEntries(created.names),
      trackers,
      hashedSinceMs,
      origin,
    })
    // The response points to the stored .torrent file. Replace an older one, which may contain passkeys.
    if (known) await context.recordStore.saveTorrent(infoHash, bytes)
    // Wait until the torrent is seeding before its link is handed out.
    const entry = session.find([infoHash])[0]!
    await entry.reconcile()
    const { state, problem } = entry.toRow()
    if (state === 'failed')
      throw new CommandError('impossible', `cannot seed ${command.path} as ${infoHash}: ${problem}`)
    const localServices = trackers.length > 0 ? [] : this.options.services
    reportPublication(context, distinctApiEndpoints(localServices, trackerUrls), created.metainfo)
    return { ...sharing, infoHash, torrent: context.recordStore.torrentPath(infoHash) }
  }

  private async setLimits({ torrents, peer, down, up }: CommandOf<'limit'>): Promise<CommandResult> {
    const { session } = this.options
    if (torrents === undefined && peer !== undefined)
      throw new CommandError('malformed', 'a peer limit needs at least one torrent')
    if (torrents === undefined) await session.updateSettings({ down, up })
    else if (peer !== undefined)
      for (const entry of session.find(torrents)) await entry.limitPeer(candidateOf(peer), { down, up })
    else for (const entry of session.find(torrents)) await entry.limit({ down, up })
    return null
  }

  private async exportTorrent({ torrent, passkeys }: CommandOf<'export'>): Promise<CommandResult> {
    const [entry] = this.options.session.find([torrent])
    const { contents, bytes } = await entry!.torrentFile()
    const { name, tiers, trackers, whole } = entry!.record
    const personal = whole
      ? withPersonalUrls(tiers, [...trackers, ...this.options.context.extraTrackers])
      : tiers
    const { bytes: file, ...sharing } = exportForSharing(
      { bytes, contents, tiers: personal, isOwn: whole && !contents.private },
      passkeys,
    )
    return { ...sharing, name, torrent: file.toBase64() }
  }
}

const MASKED_PATH = '/…'

/** Returns an announce URL for display: only its scheme and host if the rest can contain a passkey. */
function maskedUrl(url: string): string {
  const { protocol = '', host = '' } = URL.parse(url) ?? {}
  return shareableUrl(url) ?? `${protocol}//${host}${MASKED_PATH}`
}
