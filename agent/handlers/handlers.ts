// Executes control protocol commands against the session. Paths are checked against the allowed directories
// before they are used.

import { existsSync } from 'node:fs'
import type {
  AgentRow,
  Details,
  DetailsPart,
  Results,
  Settings,
  TorrentRow,
} from '@skep/wire/agent/control.ts'
import { isOriginUrl } from '@skep/wire/agent/origin.ts'
import { shareableUrl, withPersonalUrls } from '@skep/wire/tracker/announce-url.ts'
import { createTorrent } from '../create/create.ts'
import type { TransferTotals } from '../engine/peer-manager.ts'
import { tiersByAnnounceUrl } from '../session/policy/tracker-edits.ts'
import type { Session } from '../session/session.ts'
import { resolveTorrentSource } from '../session/sources.ts'
import { CommandError } from '../session/state/command-error.ts'
import type {
  CommandResult,
  ControlledAgent,
  MediaFile,
  SessionCommand,
} from '../session/state/controlled-agent.ts'
import { parsePeerAddress } from '../session/state/priorities.ts'
import type { PublishDirOrigin } from '../session/state/record.ts'
import { detailsOf, summarizeKeptFiles } from '../session/status.ts'
import { streamableFileOf } from '../session/stream-reader.ts'
import type { FreeSpaceMonitor } from '../storage/fs/free-space.ts'
import { conflictChoiceOf } from '../storage/ownership/inspect.ts'
import { exportForSharing } from './export.ts'
import { importTorrent } from './import.ts'
import { runLinkCommand, withOwnAddresses } from './link.ts'
import { assignCategory, defaultFolderOf, editTrackers, removeCategory, replacePasskey } from './organize.ts'
import { publishPath } from './publish.ts'
import { Uploads } from './upload.ts'

type CommandOf<C extends SessionCommand['command']> = Extract<SessionCommand, { command: C }>
type DatasetCommand = CommandOf<'datasets' | 'dataset-set' | 'dataset-remove'>

type CommandHandlerOptions = {
  /** Runs the dataset commands. Null without --dataset-dir. */
  readonly datasets: { runCommand(command: DatasetCommand): CommandResult } | null
  /** Free space monitor for the disk of the default download directory. */
  readonly freeSpaceMonitor: FreeSpaceMonitor
  readonly name: string
  /** API URLs of the trackers that are configured for all torrents. */
  readonly trackerApiUrls: readonly string[]
  /** True if a tracker cluster runs alongside the agent and is available to the web UI. */
  readonly cluster: boolean
  /** Aborted at shutdown. Long-running commands then reject with the signal's reason. */
  readonly signal: AbortSignal
}

export class CommandHandler implements ControlledAgent {
  private readonly session: Session
  private readonly options: CommandHandlerOptions
  /** Tracker URLs with passkeys hidden. The array is never replaced, so state patches do not resend it. */
  private readonly maskedTrackerUrls: readonly string[]
  private readonly uploads = new Uploads()

  constructor(session: Session, options: CommandHandlerOptions) {
    this.session = session
    this.options = options
    this.maskedTrackerUrls = session.context.extraTrackerUrls.map(maskPasskeyInUrl)
  }

  getAgentRow(): AgentRow {
    const { session } = this
    const { name, cluster, freeSpaceMonitor } = this.options
    const { version, peerManager, portMapper, dht, warning } = session.context
    return {
      name,
      version,
      listenPort: peerManager.listenPort,
      reachability: portMapper.getReachability(),
      freeBytes: freeSpaceMonitor.freeBytes(),
      cluster,
      trackers: this.maskedTrackerUrls,
      categories: session.settingsStore.categories,
      keptFiles: session.keptFiles,
      dhtNodes: dht?.countGoodNodes() ?? null,
      ...session.transferSummary(),
      ...(warning && { warning }),
    }
  }

  listTorrentRows(): Iterable<TorrentRow> {
    return this.session.torrentRows()
  }

  /** Finds a hybrid torrent by either of its info-hashes, truncated to 40 hex digits. */
  findTorrentRow(infoHash: string): TorrentRow | undefined {
    return this.session.findTorrent(infoHash)?.toStatusRow()
  }

  /** Returns the row with its paths as the user spelled them. Tools compare paths as text. */
  withGivenPaths(row: TorrentRow): TorrentRow {
    const { allowedPaths } = this.session
    const dirs = this.session.torrents.get(row.infoHash)?.record.givenFolders ?? []
    return {
      ...row,
      folder: allowedPaths.asGiven(row.folder, dirs),
      finalFolder: row.finalFolder && allowedPaths.asGiven(row.finalFolder, dirs),
      path: row.path && allowedPaths.asGiven(row.path, dirs),
    }
  }

  /** Returns the whole announce URLs of a torrent's own trackers. They can contain a passkey. */
  listAnnounceUrls(infoHash: string): string[] {
    const record = this.session.torrents.get(infoHash)?.record
    return record === undefined
      ? []
      : [...tiersByAnnounceUrl(record, this.session.context.extraTrackerUrls).keys()]
  }

  getSettings(): Settings {
    return { ...this.session.settingsStore.settings, listenPort: this.session.context.peerManager.listenPort }
  }

  getTransferTotals(): TransferTotals {
    return this.session.context.peerManager.transferTotals()
  }

  getTorrentDetails(infoHash: string, parts: readonly DetailsPart[]): Details | null {
    const entry = this.session.findTorrent(infoHash)
    return entry ? detailsOf(entry, parts) : null
  }

  openMediaFile(infoHash: string, file: number): MediaFile | null {
    const entry = this.session.findTorrent(infoHash)
    return entry ? streamableFileOf(entry, file) : null
  }

  /**
   * Runs a control command. System call errors, such as a full disk or a missing permission, become a
   * `CommandError` with the code `impossible`, so that the user sees them as ordinary failures.
   */
  async runCommand(
    command: SessionCommand,
    progress: (share: number) => void,
    signal = this.options.signal,
  ): Promise<CommandResult> {
    try {
      return await this.dispatch(command, progress, signal)
    } catch (error) {
      const { syscall, message } = error as NodeJS.ErrnoException
      throw syscall === undefined ? error : new CommandError('impossible', message)
    }
  }

  private async dispatch(
    command: SessionCommand,
    progress: (share: number) => void,
    signal: AbortSignal,
  ): Promise<CommandResult> {
    const { session } = this
    switch (command.command) {
      case 'add':
        return await this.addTorrent(command)
      case 'pause':
        await session.pause(session.requireTorrents(command.torrents))
        return null
      case 'resume':
        await session.resume(session.requireTorrents(command.torrents), command.force)
        return null
      case 'remove':
        if (command.adopted && !command.data)
          throw new CommandError('malformed', '`adopted` also needs `data`')
        return await session.remove(session.requireTorrents(command.torrents), command.data, command.adopted)
      case 'label':
        await session.updateLabels(session.requireTorrents(command.torrents), command.add, command.remove)
        return null
      case 'limit':
        return await this.setRateLimits(command)
      case 'set-listen-port':
        await session.context.setListenPort(command.port)
        return null
      case 'settings':
        return await this.updateSettings(command)
      case 'list':
        return { agent: this.getAgentRow(), torrents: [...this.listTorrentRows()] }
      case 'show':
        return detailsOf(session.requireTorrent(command.torrent), command.parts)
      case 'export':
        return this.exportTorrent(command)
      case 'link':
        return await runLinkCommand(session, command)
      case 'upload':
        return await this.uploads.write(session, command)
      case 'publish':
        return await this.publish(command, progress, AbortSignal.any([signal, this.options.signal]))
      case 'datasets':
      case 'dataset-set':
      case 'dataset-remove':
        return this.runDatasetCommand(command)
      case 'browse':
        return await session.allowedPaths.listDirectory(command.path)
      case 'verify': {
        const onConflict = conflictChoiceOf(command)
        await Promise.all(
          session.requireTorrents(command.torrents).map((entry) => entry.requestRecheck(onConflict)),
        )
        return null
      }
      case 'prioritize':
        await session.requireTorrent(command.torrent).setPriorities(command)
        return null
      case 'add-peers':
        session.requireTorrent(command.torrent).swarm.connectToPeers(command.peers.map(parsePeerAddress))
        return null
      case 'move':
        return await this.moveTorrent(command)
      case 'rename':
        return summarizeKeptFiles(await session.requireTorrent(command.torrent).rename(command))
      case 'import':
        return await importTorrent(session, command)
      case 'queue':
        await session.scheduler.moveInQueue(session.requireTorrents(command.torrents), command.to)
        return null
      case 'set-goal':
        await Promise.all(
          session
            .requireTorrents(command.torrents)
            .map((entry) => entry.updateRecord({ goal: command.goal })),
        )
        return null
      case 'save-category': {
        const folder = command.folder === null ? null : session.allowedPaths.toAbsolute(command.folder)
        if (folder !== null) await session.allowedPaths.resolveDestination(folder)
        await session.settingsStore.saveCategory({ name: command.name, folder })
        return null
      }
      case 'remove-category':
        await removeCategory(session, command.name)
        return null
      case 'set-category':
        return await assignCategory(session, session.requireTorrents(command.torrents), command)
      case 'trackers':
        return await editTrackers(session.requireTorrent(command.torrent), command, session.context)
      case 'reannounce':
        return {
          torrents: session
            .requireTorrents(command.torrents)
            .filter(({ swarm }) => swarm.announceNow())
            .map(({ record }) => record.infoHash),
        }
      case 'replace-passkey':
        return await replacePasskey(session, command)
    }
  }

  private async moveTorrent({ torrent, folder }: CommandOf<'move'>): Promise<CommandResult> {
    const { allowedPaths } = this.session
    const entry = this.session.requireTorrent(torrent)
    const destination = await allowedPaths.resolveDestination(folder)
    const kept = await entry.move(destination)
    await entry.updateRecord({ givenFolders: [allowedPaths.toAbsolute(folder)], autoManaged: false })
    return summarizeKeptFiles(kept)
  }

  private runDatasetCommand(command: DatasetCommand): CommandResult {
    const { datasets } = this.options
    if (datasets === null) throw new CommandError('impossible', 'datasets need an agent with --dataset-dir')
    return datasets.runCommand(command)
  }

  /** Publishes a path, or downloads a URL and publishes that. */
  private async publish(
    command: CommandOf<'publish'>,
    progress: (share: number) => void,
    signal: AbortSignal,
  ): Promise<CommandResult> {
    const { context, allowedPaths, settingsStore } = this.session
    if (!isOriginUrl(command.path)) {
      if ([command.sha256, command.authorization, command.include, command.exclude].some(Boolean))
        throw new CommandError(
          'malformed',
          'a digest, credentials and patterns apply only to a URL, not to a path',
        )
      return await this.createAndSeedTorrent({ ...command, signal }, progress)
    }
    const downloadDir = await allowedPaths.resolveDestination(settingsStore.settings.downloadDir)
    await allowedPaths.boundary.requireDisk(downloadDir)
    const { downloadForPublishing } = await import('../origin/publish.ts')
    let reported = 0
    const { commit, unusedPatterns, ...downloaded } = await downloadForPublishing(
      command,
      downloadDir,
      context,
      {
        signal,
        onBytes(_, fraction) {
          if (fraction >= reported + 0.01) progress((reported = fraction))
        },
      },
    )
    return {
      ...(await this.createAndSeedTorrent({ ...command, ...downloaded, signal }, () => {})),
      commit,
      unusedPatterns,
    }
  }

  private async updateSettings({
    command,
    id,
    key,
    ...changed
  }: CommandOf<'settings'>): Promise<CommandResult> {
    const { allowedPaths } = this.session
    for (const name of ['downloadDir', 'incompleteDir'] as const) {
      const path = changed[name]
      if (typeof path !== 'string') continue
      await allowedPaths.boundary.createDownloadDir(await allowedPaths.resolveDestination(path))
      changed[name] = allowedPaths.toAbsolute(path)
    }
    await this.session.updateSettings(changed)
    if (changed.downloadDir !== undefined) await this.options.freeSpaceMonitor.setFolder(changed.downloadDir)
    return this.getSettings()
  }

  private async addTorrent(command: CommandOf<'add'>): Promise<CommandResult> {
    const { session } = this
    const { allowedPaths } = session
    const { source, start, folder, trackers = [], sequential, labels, overwrite } = command
    const {
      category = null,
      autoManaged = false,
      contentLayout = 'original',
      goal = {},
      incompleteDir = session.settingsStore.settings.incompleteDir,
    } = command
    const given = allowedPaths.toAbsolute(folder ?? defaultFolderOf(session, category, autoManaged))
    const givenFolders = incompleteDir === null ? [given] : [given, allowedPaths.toAbsolute(incompleteDir)]
    const outputPath = await allowedPaths.resolveDestination(given)
    // `overwrite` refers to the files at the destination, so it must not apply in the incomplete directory.
    const incompletePath =
      incompleteDir === null || overwrite ? null : await allowedPaths.resolveDestination(incompleteDir)
    const found = await resolveTorrentSource(source, session.context)
    if (category !== null) await session.settingsStore.ensureCategory(category)
    const added = await session.add(
      found,
      {
        folder: outputPath,
        givenFolders,
        category,
        autoManaged,
        contentLayout,
        goal,
        forced: start === 'forced',
        sequential,
        trackers,
        labels,
        overwrite,
        paused: start === 'paused',
        untilMetadata: start === 'metadata',
      },
      { incompleteDir: incompletePath, keepsExisting: command.merge === false },
    )
    const record = session.torrents.get(added.infoHash)?.record
    const actual = record?.finalFolder ?? record?.folder ?? outputPath
    return folder === undefined || actual === outputPath ? added : { ...added, existingFolder: actual }
  }

  /**
   * Publishes an entry of --publish-dir as a v1 torrent and resolves to its magnet link. If an earlier
   * version published the same content as a hybrid torrent with the info-hash `hybridHash`, it stays hybrid
   * so that existing links keep working.
   */
  async publishAndGetMagnetLink(origin: PublishDirOrigin, hybridHash: string | undefined): Promise<string> {
    const { path } = origin
    const hybrid =
      hybridHash === undefined
        ? null
        : await createTorrent({
            path,
            version: 'hybrid',
            hashPool: this.session.context.peerManager.disk.hashPool,
            signal: this.options.signal,
          })
    const version = hybrid?.ok && hybrid.metainfo.infoHashV1!.toHex() === hybridHash ? 'hybrid' : 'v1'
    return (
      await this.createAndSeedTorrent({ path, version, private: false, passkeys: false }, () => {}, origin)
    ).magnet
  }

  private async createAndSeedTorrent(
    command: Omit<CommandOf<'publish'>, 'command' | 'id'> & {
      readonly webSeeds?: readonly string[]
      readonly signal?: AbortSignal
    },
    onProgress: (share: number) => void,
    origin: PublishDirOrigin | null = null,
  ): Promise<Results['publish']> {
    const { session } = this
    const { allowedPaths, context } = session
    // The web UI sends the agent's own trackers back with their passkeys hidden, so restore the full URLs.
    const trackers = (command.trackers ?? []).map((url) =>
      url.endsWith(HIDDEN_URL_PATH_PLACEHOLDER)
        ? (context.extraTrackerUrls[this.maskedTrackerUrls.indexOf(url)] ?? url)
        : url,
    )
    const path = await allowedPaths.resolveAllowedPath(command.path)
    if (await allowedPaths.boundary.containsAgentDataDir(path))
      throw new CommandError(
        'forbidden',
        `cannot publish ${command.path}: it contains Skep's data directory, with its secret keys`,
      )
    if (!existsSync(path)) throw new CommandError('unknown', `${command.path}: no such file or directory`)
    const { signal, trackerApiUrls } = this.options
    return await publishPath(session, {
      signal,
      ...command,
      path,
      trackers,
      origin,
      trackerApiUrls,
      onProgress,
    })
  }

  private async setRateLimits({ torrents, peer, down, up }: CommandOf<'limit'>): Promise<CommandResult> {
    if (torrents === undefined && peer !== undefined)
      throw new CommandError('malformed', 'a peer limit needs at least one torrent')
    if (torrents === undefined) await this.session.updateSettings({ down, up })
    for (const entry of this.session.requireTorrents(torrents ?? [])) {
      const { downLimit, upLimit } = entry.record
      const limits = { ...(down !== undefined && { down }), ...(up !== undefined && { up }) }
      if (peer !== undefined) await entry.updatePeerSettings(parsePeerAddress(peer), limits)
      else
        await entry.updateRecord({
          downLimit: down === undefined ? downLimit : down,
          upLimit: up === undefined ? upLimit : up,
        })
    }
    return null
  }

  private exportTorrent({ torrent, passkeys }: CommandOf<'export'>): CommandResult {
    const entry = this.session.requireTorrent(torrent)
    const { contents, bytes } = entry.torrentFile()
    const { name, tiers, trackers, published } = entry.record
    const personal = published
      ? withPersonalUrls(tiers, [...trackers, ...this.session.context.extraTrackerUrls])
      : tiers
    const { bytes: file, ...sharing } = exportForSharing(
      { bytes, contents, trackerTiers: personal, isCreatedByThisAgent: published && !contents.private },
      passkeys,
    )
    return { ...sharing, ...withOwnAddresses(entry, sharing.magnet), name, torrent: file.toBase64() }
  }
}

const HIDDEN_URL_PATH_PLACEHOLDER = '/…'

/** Returns an announce URL for display: only its scheme and host if the rest can contain a passkey. */
function maskPasskeyInUrl(url: string): string {
  const { protocol = '', host = '' } = URL.parse(url) ?? {}
  return shareableUrl(url) ?? `${protocol}//${host}${HIDDEN_URL_PATH_PLACEHOLDER}`
}
