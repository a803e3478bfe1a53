// Implements `skep swarms register FILE.torrent...`, which registers torrents and their seeder with a tracker
// through the Publish call of the gRPC/Connect API, and prints the result and a magnet link. An existing
// registration is changed only with `--replace`.

import { Code, ConnectError } from '@connectrpc/connect'
import { isLoopbackHost } from '@skep/runtime/addresses.ts'
import { ExitError, integerArgumentParser, UsageError } from '@skep/runtime/command.ts'
import { printErrorLines } from '@skep/runtime/errors.ts'
import { OK } from '@skep/runtime/exit-codes.ts'
import { createInvocation, type Invocation, type Subcommand } from '@skep/runtime/subcommand.ts'
import { writeStdout } from '@skep/runtime/terminal/streams.ts'
import { magnetLink } from '@skep/wire/bittorrent/magnet.ts'
import { swarmHashes } from '@skep/wire/bittorrent/metainfo.ts'
import type { PublishResponse } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { skepPasskeyOf } from '@skep/wire/tracker/announce-url.ts'
import { CallError } from '../ctl/connection.ts'
import { changeHybridPairs, type HybridPair, readTorrentFile } from '../ctl/torrent-files.ts'
import { fetchAnnounceUrls } from './announce-urls.ts'
import { FailoverClient } from './api-client.ts'
import type { TrackerConnection } from './connection-options.ts'
import { swarmJson } from './json.ts'
import { buildPublishRequest, formatPublishResult, matchesPublication } from './publication.ts'

/** Default listen port of BitTorrent clients. */
const DEFAULT_PEER_PORT = 6881
const MAX_TORRENT_FILE_ARGS = 10_000
const REMOTE_TOKEN_HINT = 'a tracker on another machine gets a token only with --token-file'

type PublishFlags = {
  readonly port: number
  readonly passkey: string
  readonly replace?: true
  readonly json?: true
}
type PublishFileResult = {
  readonly exitCode: number
  readonly jsonRecords: readonly object[]
  readonly hybridPair?: HybridPair
}

export const REGISTER_COMMAND: Subcommand<Invocation & { readonly connection: TrackerConnection }> = {
  name: 'register',
  summary: 'Register the names, sizes and seeders of .torrent files with a tracker.',
  args: [['<file.torrent...>', 'v1, v2 or hybrid torrents']],
  options: [
    [
      '--port <port>',
      `Listen port of the client on this machine that seeds the torrents. Default: ${DEFAULT_PEER_PORT}.`,
      integerArgumentParser(1, 65_535),
    ],
    [
      '--passkey <passkey>',
      'Your passkey for a private tracker, or an announce URL that contains it.',
      (text) => skepPasskeyOf(text) ?? text,
    ],
    ['--replace', 'Replace an existing registration. Requires the network key or an operator token.'],
  ],
  run: ({ connection, options }, ...files) =>
    registerFiles(connection, { port: DEFAULT_PEER_PORT, passkey: '', ...options }, files),
}

async function registerFiles(
  connection: TrackerConnection,
  options: PublishFlags,
  files: string[],
): Promise<number> {
  if (files.length > MAX_TORRENT_FILE_ARGS)
    throw new UsageError(`at most ${MAX_TORRENT_FILE_ARGS} files can be registered at once`)
  const outcomes: PublishFileResult[] = []
  if (options.replace && !connection.maySendControlToken)
    throw new UsageError(`--replace needs a token, and ${REMOTE_TOKEN_HINT} or --network-key-file`)
  const publisher = await createTorrentPublisher(connection, options)
  for (const path of files) outcomes.push(await publishFile(publisher, path, options))
  const pairs = outcomes.flatMap(({ hybridPair }) => hybridPair ?? [])
  if (pairs.length > 0 && connection.maySendControlToken) await registerHybridPairs(connection, pairs)
  else if (pairs.length > 0 && options.passkey !== '') warnOfUnregisteredPairs(REMOTE_TOKEN_HINT)
  if (outcomes.some(({ exitCode }) => exitCode === OK)) warnIfLoopbackOnly(publisher.announceUrls)
  createInvocation(options).printResult(outcomes.flatMap(({ jsonRecords }) => jsonRecords))
  return outcomes.find(({ exitCode }) => exitCode !== OK)?.exitCode ?? OK
}

/** Warns if the magnet link lists only loopback trackers, which other machines cannot use. */
function warnIfLoopbackOnly(urls: readonly string[]): void {
  if (urls.every((url) => isLoopbackHost(new URL(url).hostname)))
    printErrorLines(
      "the magnet link works only on this machine; for a link to share, set --http HOST:PORT to the tracker's public address, or start the tracker with --public-url",
    )
}

/** Registers one info_hash with its name and size at the tracker. Rejects with `ExitError`. */
type PublishCall = (
  request: ReturnType<typeof buildPublishRequest> & { readonly passkey: string },
) => Promise<PublishResponse>
type TorrentPublisher = { readonly publish: PublishCall; readonly announceUrls: readonly string[] }

/**
 * Registers the info-hashes of hybrid torrents as pairs, so that passkeys are credited once for both. That
 * needs an operator token. A failure is only a warning, because the torrents are already published.
 */
async function registerHybridPairs(
  connection: TrackerConnection,
  pairs: readonly HybridPair[],
): Promise<void> {
  try {
    // Its schema would slow the start of every `skep swarms`.
    const { clusterClient } = await import('../../admin/client/client.ts')
    const tokens = await connection.loadTokens()
    const client = clusterClient(connection.controlUrl, tokens, connection.tlsOptions)
    await changeHybridPairs(client, pairs)
  } catch (error) {
    if (!(error instanceof ExitError || error instanceof ConnectError)) throw error
    warnOfUnregisteredPairs(error.message)
  }
}

function warnOfUnregisteredPairs(reason: string): void {
  printErrorLines(
    `cannot register the two info-hashes of a hybrid torrent as a pair (${reason}). If the tracker uses passkeys, ` +
      'it counts their bytes twice until an operator runs skep ctl hybrids add',
  )
}

async function createTorrentPublisher(
  connection: TrackerConnection,
  { replace }: PublishFlags,
): Promise<TorrentPublisher> {
  const announceUrls = await fetchAnnounceUrls(connection.baseUrls)
  const service = new FailoverClient(connection, replace ? await connection.loadTokens() : undefined)
  return {
    announceUrls,
    publish: (request) =>
      service
        .call((client) => client.publish(request))
        .catch((error: unknown) => {
          if (
            replace ||
            !(error instanceof CallError) ||
            !CODES_TO_RETRY_WITH_TOKEN.includes(error.connectCode)
          )
            throw error
          if (connection.maySendControlToken) return retryPublishWithToken(connection, request, error)
          throw new ExitError(`${error.message}; ${REMOTE_TOKEN_HINT}`, error.exitCode)
        }),
  }
}

/** An anonymous publish is retried with a token if the tracker requires one or rate-limits this address. */
const CODES_TO_RETRY_WITH_TOKEN: readonly Code[] = [Code.Unauthenticated, Code.ResourceExhausted]

/**
 * Publishes a torrent with the control token. An authenticated call overwrites an existing registration, so
 * this first rejects with `ExitError` if the torrent is registered with different metadata.
 */
async function retryPublishWithToken(
  connection: TrackerConnection,
  request: Parameters<PublishCall>[0],
  rejection: CallError,
): Promise<PublishResponse> {
  const tokens = await connection.loadTokens().catch((error: unknown) => {
    if (!(error instanceof ExitError)) throw error
    throw new ExitError(`${rejection.message}; ${error.message}`, rejection.exitCode)
  })
  const service = new FailoverClient(connection, tokens)
  const filter = request.infoHash.toHex()
  const { swarms } = await service.call((client) => client.listSwarms({ filter }))
  const existing = swarms.find(({ infoHash }) => Buffer.from(infoHash).equals(request.infoHash))?.publication
  if (existing !== undefined && !matchesPublication(request, existing))
    throw new ExitError(
      `this torrent is already registered as ${JSON.stringify(existing.name)}; use --replace to overwrite that`,
    )
  return await service.call((client) => client.publish(request))
}

/** Publishes a .torrent file. A hybrid torrent has two swarms, and both are published. */
async function publishFile(
  { publish, announceUrls }: TorrentPublisher,
  file: string,
  { port, passkey, json }: PublishFlags,
): Promise<PublishFileResult> {
  const results: object[] = []
  const lines: string[] = []
  try {
    const metainfo = await readTorrentFile(file)
    const { infoHashV1, infoHashV2, name, sizeBytes } = metainfo
    const unlisted = metainfo.unlisted || metainfo.private
    const magnet = magnetLink({ infoHashV1, infoHashV2, name, sizeBytes, trackers: announceUrls, unlisted })
    for (const infoHash of swarmHashes(metainfo)) {
      const request = { ...buildPublishRequest(metainfo, infoHash, port), passkey }
      const response = await publish(request)
      const matchesRequest = matchesPublication(request, response.publication!)
      results.push({
        file,
        ...swarmJson({ ...response, infoHash }),
        known: response.known,
        matchesRequest,
        magnet,
      })
      for (const line of formatPublishResult(request, response)) if (!lines.includes(line)) lines.push(line)
    }
    if (json !== true) writeStdout(`${lines.join('\n')}\n  ${magnet}\n`)
    if (metainfo.tiers.length === 0)
      printErrorLines(
        `${file} lists no tracker, so clients will announce to this one only if they use the magnet link`,
      )
    const [v1, v2] = swarmHashes(metainfo)
    return {
      exitCode: OK,
      jsonRecords: results,
      ...(v2 && { hybridPair: { infoHashV1: v1!, infoHashV2: v2 } }),
    }
  } catch (error) {
    if (!(error instanceof ExitError) || error instanceof UsageError) throw error
    printErrorLines(`${file}: ${error.message}`)
    return { exitCode: error.exitCode, jsonRecords: [...results, { file, error: error.message }] }
  }
}
