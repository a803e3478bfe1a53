// Fetches the files of a dataset from its source, on the one agent that publishes it. The source is a list of
// URLs or an external torrent.

import { hash } from 'node:crypto'
import { link, rename, rm } from 'node:fs/promises'
import { dirname, join, sep } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { DatasetSource } from '@skep/wire/agent/datasets.ts'
import { decode } from '@skep/wire/bittorrent/bencode.ts'
import { magnetLink, readMagnet } from '@skep/wire/bittorrent/magnet.ts'
import * as v from 'valibot'
import { hostPortOf } from '../../network/address-policy.ts'
import { makeFolder } from '../../storage/fs/state-files.ts'
import type { SessionContext } from '../context.ts'
import { downloadFile, OriginError } from '../create/download.ts'
import type { Session } from '../session.ts'
import { resolveTorrentSource, STORED_TORRENT_PARSE_LIMITS, type TorrentSource } from '../sources.ts'
import type { TorrentHandle } from '../torrent-handle.ts'
import { storedFilesOf } from './files.ts'

/** The download of an external torrent fails if it makes no progress for this long. */
const SWARM_IDLE_TIMEOUT_MS = 120_000
const SWARM_POLL_INTERVAL_MS = 250

/**
 * Records where the files of a version came from. It is stored as JSON in the comment of the .torrent file,
 * so that any agent can publish the next version without fetching unchanged files. It has only digests of the
 * URLs, because a URL can contain credentials.
 */
const manifestSchema = v.array(
  v.object({ path: v.string(), sha256: v.string(), urlDigest: v.string(), etag: v.optional(v.string()) }),
)
type Manifest = v.InferOutput<typeof manifestSchema>
type KnownFile = Manifest[number] & { readonly storedAt: string }

export type FetchContext = {
  readonly session: Session
  /** The complete versions of the dataset on this agent. */
  readonly versions: readonly TorrentHandle[]
  readonly signal: AbortSignal
  readonly onBytes: (count: number) => void
}

/**
 * Fetches the source into the new directory `target`, and uses its parent for temporary files. Returns the
 * comment for the .torrent file. Rejects with an `OriginError`, a `CommandError` or a file system error.
 */
export async function fetchSource(
  source: DatasetSource,
  target: string,
  context: FetchContext,
): Promise<string> {
  await makeFolder(dirname(target))
  if (source.kind === 'urls') return JSON.stringify(await fetchUrls(source, target, context))
  await fetchTorrent(await resolveTorrentSource(source, context.session.context), target, context)
  return ''
}

async function fetchUrls(
  { files, authorization }: Extract<DatasetSource, { kind: 'urls' }>,
  target: string,
  { session, versions, signal, onBytes }: FetchContext,
): Promise<Manifest> {
  const known = (await Promise.all(versions.map(knownFilesOf))).flat()
  const manifest: Manifest = []
  for (const { url, path, sha256 } of files) {
    const [file, urlDigest] = [join(target, path), hash('sha256', url)]
    const previous = known.find((one) =>
      sha256 === undefined ? one.urlDigest === urlDigest : one.sha256 === sha256,
    )
    await makeFolder(dirname(file))
    const downloaded =
      sha256 !== undefined && previous !== undefined
        ? null
        : await downloadFile(url, file, {
            addressPolicy: session.context.datasetAccess.originPolicy,
            userAgent: session.context.userAgent,
            authorization,
            sha256,
            knownEtag: previous?.etag,
            signal,
            onBytes,
          }).catch((error: Error) => {
            throw error instanceof OriginError
              ? new OriginError(error.reason, `${path}: ${error.message}`)
              : error
          })
    if (downloaded === null) {
      await rm(file, { force: true })
      await link(previous!.storedAt, file)
    }
    const etag = downloaded === null && previous!.urlDigest === urlDigest ? previous!.etag : downloaded?.etag
    manifest.push({ path, urlDigest, sha256: (downloaded ?? previous!).sha256, etag })
  }
  return manifest
}

async function knownFilesOf(version: TorrentHandle): Promise<KnownFile[]> {
  const decoded = decode((await version.torrentFile()).bytes, STORED_TORRENT_PARSE_LIMITS)
  const comment = decoded.ok && decoded.value instanceof Map ? decoded.value.get('comment') : undefined
  const text = comment instanceof Uint8Array ? Buffer.from(comment).toString() : ''
  const manifest = v.safeParse(v.pipe(v.string(), v.parseJson(), manifestSchema), text)
  if (!manifest.success) return []
  const storedByPath = new Map((await storedFilesOf(version)).map(({ path, storedAt }) => [path, storedAt]))
  return manifest.output.flatMap((file) => {
    const storedAt = storedByPath.get(file.path)
    return storedAt === undefined ? [] : { ...file, storedAt }
  })
}

/** Downloads an external torrent, moves its files to `target` and leaves its swarm. */
async function fetchTorrent(found: TorrentSource, target: string, context: FetchContext): Promise<void> {
  const { session, signal, onBytes } = context
  if (session.findByInfoHashes(found).length > 0)
    throw new OriginError('InvalidSource', 'this agent already has the source torrent for another purpose')
  const { source, internalTrackers } = await restrictToAllowedOrigins(found, session.context)
  const folder = join(dirname(target), 'source')
  const { infoHash } = await session.add(source, {
    folder,
    trackers: internalTrackers,
    datasetRole: 'source',
  })
  const torrent = session.requireTorrent(infoHash)
  try {
    for (let [countedBytes, lastProgressMs] = [0, performance.now()]; ; ) {
      const { state, problem, downloadedBytes } = torrent.toStatusRow()
      if (problem !== null) throw new Error(problem)
      if (downloadedBytes > countedBytes || state === 'checking') lastProgressMs = performance.now()
      onBytes(downloadedBytes - countedBytes)
      countedBytes = downloadedBytes
      if (state === 'seeding') break
      if (performance.now() - lastProgressMs > SWARM_IDLE_TIMEOUT_MS)
        throw new OriginError(
          'OriginUnreachable',
          `no allowed peer or web seed sent data for the source torrent within ${SWARM_IDLE_TIMEOUT_MS / 1000} s`,
        )
      await sleep(SWARM_POLL_INTERVAL_MS, null, { signal })
    }
  } finally {
    await session.remove([torrent], false)
  }
  const top = torrent.fileManager!.relativePaths[0]!.split(sep)[0]!
  if (!torrent.contents!.folder) await makeFolder(target)
  await rename(join(folder, top), torrent.contents!.folder ? target : join(target, top))
}

/**
 * Removes the trackers that a source may not reach, and the `xs` URLs, which could name more of them. Peers
 * and web seeds are checked when they are dialed.
 */
async function restrictToAllowedOrigins(
  found: TorrentSource,
  { datasetAccess }: SessionContext,
): Promise<{ source: TorrentSource; internalTrackers: string[] }> {
  const [tiers, internalTrackers]: [string[][], string[]] = [[], []]
  for (const url of found.tiers.flat()) {
    const hostPort = hostPortOf(url)
    const resolved = hostPort && (await datasetAccess.originPolicy.resolveAllowedAddresses(hostPort))
    if (!resolved?.ok) continue
    if (datasetAccess.isInternalOrigin(resolved.addresses[0]!, hostPort!)) internalTrackers.push(url)
    else tiers.push([url])
  }
  const read = found.link === null ? null : readMagnet(found.link)
  const magnet = read?.ok ? magnetLink({ ...read.magnet, exactSources: [] }) : null
  return { source: { ...found, tiers, link: magnet }, internalTrackers }
}
