// Publishes a file or directory: creates its torrent, seeds it in place, and reports who can download it.

import { randomUUID } from 'node:crypto'
import { networkInterfaces } from 'node:os'
import type { PublishReport, PublishResult } from '@skep/wire/agent/control.ts'
import type { ReachabilityState } from '@skep/wire/agent/reachability.ts'
import { publicUrl, skepPasskeyOf } from '@skep/wire/tracker/announce-url.ts'
import { type CreateTorrentOptions, createTorrent } from '../create/create.ts'
import { hostPortOf, scopeOfHost } from '../network/address-policy.ts'
import { announceTargetsOf, withPublicTrackers } from '../session/announce-targets.ts'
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
import { configuredLinkBaseOf, ownEndpointsOf, serveLinksOf, setShortLink, shortLinkOf } from './link.ts'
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
  /** Also announces the torrent on the DHT, by PEX and on the local network. */
  readonly public?: boolean | undefined
  /** A share, without the agent's trackers or a registration. A running torrent stays as it is. */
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
    public: isPublic = false,
    unlisted: isShare = false,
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
  const trackerUrls = trackers.length > 0 || isShare ? trackers : context.extraTrackerUrls
  const trackerTiers = withPublicTrackers(
    context,
    trackerUrls.map((url) => [url]),
  )
  const original = { bytes: created.torrentFileBytes, contents, trackerTiers, isCreatedByThisAgent: true }
  // The tracker of `skep start` is left out, because the torrent follows it to a new address.
  const publishedTo = trackerUrls.filter((url) => !context.colocatedTrackerUrls.includes(url)).map(publicUrl)
  const restriction = { unlisted: !isPublic, isRegistered: !isShare, publishedTo }
  const { bytes } = exportForSharing({ ...original, unlisted: false }, passkeys)
  // Store Skep tracker URLs without their passkeys. Each announce takes the passkey from the agent's
  // current options, so a renewed passkey takes effect.
  const tiers = trackerUrls.map((url) => [skepPasskeyOf(url) === null ? url : publicUrl(url)])
  // The restriction comes first, because an existing torrent may start with its new metadata.
  for (const existing of session.findByInfoHashes(contents)) {
    existing.throwIfRefused('merge')
    if (!isShare || existing.record.paused) await existing.setUnlisted(!isPublic)
    const allPublishedTo = [...new Set([...existing.record.publishedTo, ...publishedTo])]
    if (!isShare) await existing.updateRecord({ isRegistered: true, publishedTo: allPublishedTo })
  }
  const { infoHash, known } = await session.add(
    { ...contents, tiers, link: null, file: { bytes, contents } },
    { folder: root, ...ownership, customPaths, trackers, origin, ...restriction },
    isUpload ? { importedFiles } : { hashingStartedAtMs },
  )
  const entry = session.requireTorrent(infoHash)
  // Without its link, the torrent could reach a seeding goal as soon as it has started.
  if (request.link) await setShortLink(session, entry, true, request.linkExpiresInSeconds)
  // If the torrent was added earlier, its .torrent file may contain passkeys, so replace it with the version
  // made for sharing.
  if (known) await context.recordStore.saveTorrentFile(infoHash, bytes)
  serveLinksOf(entry)
  // Wait until the torrent is seeding before its link is handed out.
  if (entry.record.paused && origin === null) await session.resume([entry])
  await entry.whenIdle()
  const { problem } = entry
  if (problem !== null && entry.state === 'failed')
    throw new CommandError('impossible', `cannot seed ${path} as ${infoHash}: ${problem.message}`, {
      cause: errorOfProblem(problem),
    })
  const localServices = trackers.length > 0 ? [] : trackerApiUrls
  if (!isShare) registerTorrent(session, entry, localServices, trackerUrls)
  if (request.link && !isShare) await context.portMapper.waitForFirstAttempt(ROUTER_WAIT_MS)
  const targets = announceTargetsOf(context, entry.swarm)
  const dht = targets.includes('dht')
  const peers = ownEndpointsOf(entry)
  const addresses = peers.map(({ address }) => address)
  // A public URL leads to the agent only if the tracker has a public address to offer it at.
  const { urls: publicUrls, externalIps } = context.colocatedPublic
  if (trackerTiers.flat().some((url) => publicUrls.includes(url))) addresses.push(...externalIps)
  const reachability = context.portMapper.getReachability()
  const { unlisted } = entry.record
  const { bytes: file, ...sharing } = exportForSharing({ ...original, unlisted, peers }, passkeys)
  const url = shortLinkOf(entry)
  return {
    ...sharing,
    url,
    infoHash,
    torrent: await context.recordStore.exportTorrentFile(infoHash, file),
    audience:
      url && configuredLinkBaseOf(entry)
        ? 'link-address'
        : audienceOf({
            hosts: [...addresses, ...trackerUrls.flatMap((url) => hostPortOf(url)?.host ?? [])],
            hasDiscovery: dht || targets.includes('lsd'),
            hasNetwork: Object.values(networkInterfaces()).some((all) =>
              all!.some(({ internal }) => !internal),
            ),
            dht,
            reachability: reachability.state,
          }),
    reachability,
    dht,
    hasTrackers: targets.includes('trackers'),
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
