// Publishes a file or directory: creates its torrent, seeds it in place, and reports who can download it.

import { randomUUID } from 'node:crypto'
import { networkInterfaces } from 'node:os'
import type { PublishReport, PublishResult } from '@skep/wire/agent/control.ts'
import type { ReachabilityState } from '@skep/wire/agent/reachability.ts'
import { publicUrl, skepPasskeyOf } from '@skep/wire/tracker/announce-url.ts'
import { type CreateTorrentOptions, createTorrent } from '../create/create.ts'
import { hostPortOf, scopeOfHost } from '../network/address-policy.ts'
import type { Session } from '../session/session.ts'
import { CommandError } from '../session/state/command-error.ts'
import { errorOfProblem } from '../session/state/errors.ts'
import type { PublishDirOrigin } from '../session/state/record.ts'
import type { TorrentHandle } from '../session/torrent-handle.ts'
import { awaitFileClock } from '../storage/fs/file-state.ts'
import { fullPath } from '../storage/guard/ledger.ts'
import { preferredFilePaths } from '../storage/ownership/place.ts'
import { inspectUploadedFiles, type UploadFolder } from '../storage/ownership/upload.ts'
import { exportForSharing } from './export.ts'
import { configuredLinkBaseOf, ownEndpointsOf, setShortLink, withOwnAddresses } from './link.ts'
import { registerTorrent } from './registration.ts'

/** Maximum time that a listed share waits for the router, so that its link can name the external address. */
const ROUTER_WAIT_MS = 2000
const MAX_LISTED_SKIPPED_PATHS = 100
const OPEN_TO_THE_INTERNET: readonly ReachabilityState[] = ['reachable', 'mapped', 'public-address']

export type PublishRequest = Omit<CreateTorrentOptions, 'hashPool'> & {
  /** Replaces the agent's trackers. */
  readonly trackers?: readonly string[]
  /** API URLs of the replicas that run alongside the agent, which their UDP announce URLs do not imply. */
  readonly trackerApiUrls?: readonly string[]
  /** Keeps the passkeys in the link and the .torrent file. */
  readonly passkeys?: boolean
  readonly origin?: PublishDirOrigin | null
  /**
   * Keeps the info-hash from the DHT, LSD, PEX and the agent's trackers, unless the torrent is already
   * listed.
   */
  readonly unlisted?: boolean | undefined
  /** Creates a short link, and adds the agent's addresses to the magnet link. */
  readonly link?: boolean | undefined
  readonly linkExpiresInSeconds?: number | undefined
  /** The upload at `path`, whose files the torrent owns like those of a download. */
  readonly upload?: UploadFolder
}

/** Resolves once the torrent is seeding. The caller must check that `path` is allowed. */
export async function publishPath(session: Session, request: PublishRequest): Promise<PublishResult> {
  const { context } = session
  const {
    path,
    trackers = [],
    trackerApiUrls = [],
    passkeys = false,
    origin = null,
    unlisted = false,
    upload,
  } = request
  const writer = session.torrents.values().find(({ fileManager }) => fileManager?.isDownloadingInto(path))
  if (writer !== undefined)
    throw new CommandError(
      'impossible',
      `cannot publish ${path}: ${writer.record.name} is still downloading there. Wait until it is complete, or remove it`,
    )
  const hashingStartedAtMs = await awaitFileClock()
  const created = await createTorrent({
    ...request,
    hashPool: context.peerManager.disk.hashPool,
    createdBy: `Skep ${context.version}`,
    createdAtUnixSeconds: Math.floor(context.now() / 1000),
  })
  if (!created.ok) throw new CommandError('impossible', created.reason)
  const { metainfo: contents, customPaths, skipped, seedDirectory: root } = created
  // A further share of uploaded files inherits them if the first is removed. Published files would stay.
  const isUpload = upload !== undefined || session.torrents.values().some((other) => hasUploadAt(other, path))
  const paths = isUpload
    ? await preferredFilePaths(contents, root, { customPaths, published: true })
    : undefined
  const importedFiles =
    paths &&
    (await inspectUploadedFiles(
      contents,
      { root, paths, trustedUntil: hashingStartedAtMs },
      context.peerManager.disk.registry,
      upload,
    ))
  // An existing torrent has its own copy of the files, and could not own the upload too.
  if (upload && session.findByInfoHashes(contents).length > 0)
    return await publishPath(session, { ...request, source: randomUUID() })
  const ownership = isUpload
    ? ({ isUpload: true, files: {}, completedAt: context.now(), completedEvent: 'done' } as const)
    : { published: true }
  const trackerUrls = trackers.length > 0 || unlisted ? trackers : context.extraTrackerUrls
  const trackerTiers = trackerUrls.map((url) => [url])
  const original = { bytes: created.torrentFileBytes, contents, trackerTiers, isCreatedByThisAgent: true }
  const { bytes, ...sharing } = exportForSharing(original, passkeys)
  // Store Skep tracker URLs without their passkeys. Each announce takes the passkey from the agent's
  // current options, so a renewed passkey takes effect.
  const tiers = trackerUrls.map((url) => [skepPasskeyOf(url) === null ? url : publicUrl(url)])
  const { infoHash, known } = await session.add(
    { ...contents, tiers, link: null, file: { bytes, contents } },
    { folder: root, ...ownership, customPaths, trackers, origin, unlisted },
    isUpload ? { importedFiles } : { hashingStartedAtMs },
  )
  const entry = session.requireTorrent(infoHash)
  // Without its link, the torrent could reach a seeding goal as soon as it has started.
  if (request.link) await setShortLink(session, entry, true, request.linkExpiresInSeconds)
  // If the torrent was added earlier, its .torrent file may contain passkeys, so replace it with the version
  // made for sharing.
  if (known) await context.recordStore.saveTorrentFile(infoHash, bytes)
  const torrent = await context.recordStore.exportTorrentFile(infoHash, bytes)
  // Wait until the torrent is seeding before its link is handed out.
  if (entry.record.unlisted && !unlisted) await entry.updateRecord({ unlisted })
  if (entry.record.paused && origin === null) await session.resume([entry])
  await entry.whenIdle()
  const { problem } = entry
  if (problem !== null && entry.state === 'failed')
    throw new CommandError('impossible', `cannot seed ${path} as ${infoHash}: ${problem.message}`, {
      cause: errorOfProblem(problem),
    })
  const localServices = trackers.length > 0 ? [] : trackerApiUrls
  if (!unlisted) registerTorrent(session, entry, localServices, trackerUrls)
  if (request.link && !unlisted) await context.portMapper.waitForFirstAttempt(ROUTER_WAIT_MS)
  const { isUnlisted } = entry.swarm
  const dht = context.dht?.isEnabled === true && !isUnlisted
  const addresses = ownEndpointsOf(entry).map(({ address }) => address)
  const reachability = context.portMapper.getReachability()
  const links = withOwnAddresses(entry, sharing.magnet)
  return {
    ...sharing,
    ...links,
    infoHash,
    torrent,
    audience:
      links.url && configuredLinkBaseOf(entry)
        ? 'link-address'
        : audienceOf({
            hosts: [...addresses, ...trackerUrls.flatMap((url) => hostPortOf(url)?.host ?? [])],
            hasDiscovery: dht || (context.lsd !== null && !isUnlisted),
            hasNetwork: Object.values(networkInterfaces()).some((all) =>
              all!.some(({ internal }) => !internal),
            ),
            dht,
            reachability: reachability.state,
          }),
    reachability,
    dht,
    skipped: skipped.slice(0, MAX_LISTED_SKIPPED_PATHS),
    skippedCount: skipped.length,
  }
}

/** True if `path` is the folder of a torrent's upload, or one of its files. */
function hasUploadAt({ record, fileManager }: TorrentHandle, path: string): boolean {
  if (!record.isUpload || fileManager === null) return false
  const { directories, files } = fileManager.ledger
  return directories.has(path) || files.some((file) => fullPath(file) === path)
}

/** The ways in which a link leads to the agent. `hosts` are the trackers and peers that it names. */
type PeerSources = {
  readonly hosts: readonly string[]
  readonly dht: boolean
  /** True if the DHT or local discovery announces the torrent. */
  readonly hasDiscovery: boolean
  /** True if the machine has an address on another interface than loopback. */
  readonly hasNetwork: boolean
  readonly reachability: ReachabilityState
}

/** Returns who can probably find the agent with a link, and connect to it. */
export function audienceOf({
  hosts,
  dht,
  hasDiscovery,
  hasNetwork,
  reachability,
}: PeerSources): PublishReport['audience'] {
  const scopes = hosts.map(scopeOfHost)
  if ((dht || scopes.includes('global')) && OPEN_TO_THE_INTERNET.includes(reachability)) return 'everyone'
  const isFindable = hasDiscovery || scopes.some((scope) => scope !== 'loopback')
  return isFindable && hasNetwork && reachability !== 'loopback' ? 'network' : 'machine'
}
