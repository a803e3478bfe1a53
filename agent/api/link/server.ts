// Serves short links over HTTP on the peer port, which is another origin than the control port:
//
//   /SECRET                  the download page, or for a torrent client a redirect to the magnet link
//   /SECRET/zip              all files
//   /SECRET/NUMBER/NAME      one file; with `?preview`, a picture or video is inline
//
// A URL selects a file only by its number, and the bytes come from the torrent, so no path reaches the file
// system. Each connection carries one request.

import { createServer, type ServerResponse } from 'node:http'
import { isIPv4 } from 'node:net'
import { pipeline } from 'node:stream/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { magnetLink } from '@skep/wire/bittorrent/magnet.ts'
import { shareableUrl } from '@skep/wire/tracker/announce-url.ts'
import { findLinkedTorrent, linkSecretOf, registerShortLink, withOwnAddresses } from '../../handlers/link.ts'
import type { Session } from '../../session/session.ts'
import { nonPadFileIndexes } from '../../session/state/priorities.ts'
import { streamableFileOf } from '../../session/stream-reader.ts'
import type { TorrentHandle } from '../../session/torrent-handle.ts'
import { sendError, writeFileHead } from '../control/media.ts'
import { PAGE_HEADERS, renderPage, type SharedFile } from './page.ts'
import { createZip } from './zip.ts'

/** Maximum number of admitted connections of one address. A browser opens six. */
const MAX_CONNECTIONS_PER_ADDRESS = 16
/** An admitted connection is closed if it takes no data for this long. */
const IDLE_TIMEOUT_MS = 120_000
const RATE_LIMIT_WAIT_MS = 20
const LINK_PATH = /^\/([\w-]{22})(?:\/(zip|\d+)(?:\/[^/?]*)?)?\/?(?:\?(.*))?$/
const LINK_ENDED = 'This link is wrong or has ended. Ask for a new one.'

/** A request with a valid secret. `signal` aborts when its connection closes. */
type Visit = {
  readonly torrent: TorrentHandle
  readonly address: string
  readonly response: ServerResponse
  readonly signal: AbortSignal
  /** Call it for each chunk. It returns false once the link has ended. */
  readonly mayContinue: () => boolean
}

/** Serves the session's short links until its peer port closes. */
export function serveShortLinks(session: Session): void {
  const admitted = new Set<Visit>()
  for (const torrent of session.torrents.values()) registerShortLink(torrent)
  session.context.peerManager.connectionManager.onHttpConnection = (stream, address, admit) => {
    const server = createServer().once('request', ({ url = '' }, response) => {
      const [, secret = '', item, query] = LINK_PATH.exec(url) ?? []
      const torrent = findLinkedTorrent(session, secret)
      response
        .setHeader('connection', 'close')
        .setHeader('referrer-policy', 'no-referrer')
        .setHeader('x-content-type-options', 'nosniff')
      if (torrent === null) return sendError(response, 404, LINK_ENDED)
      if ([...admitted].filter((other) => other.address === address).length >= MAX_CONNECTIONS_PER_ADDRESS)
        return sendError(
          response,
          429,
          `An address can have ${MAX_CONNECTIONS_PER_ADDRESS} downloads at once.`,
        )
      admit()
      const closed = new AbortController()
      const timer = setTimeout(() => stream.destroy(), IDLE_TIMEOUT_MS)
      const mayContinue = () => timer.refresh() && findLinkedTorrent(session, secret) !== null
      const visit = { torrent, address, response, signal: closed.signal, mayContinue }
      admitted.add(visit)
      stream.once('close', () => {
        clearTimeout(timer)
        admitted.delete(visit)
        closed.abort()
      })
      return respond(visit, item, new URLSearchParams(query)).catch(() =>
        response.headersSent
          ? stream.destroy()
          : sendError(response, 409, 'The sender cannot read this file.'),
      )
    })
    server.emit('connection', stream)
  }
}

async function respond(visit: Visit, item: string | undefined, query: URLSearchParams): Promise<unknown> {
  const { torrent, response, signal } = visit
  const contents = await torrent.readContents()
  if (signal.aborted) return
  if (!visit.mayContinue()) return sendError(response, 404, LINK_ENDED)
  const indexes = nonPadFileIndexes(contents)
  let totalBytes = 0
  const files = indexes.map((at) => {
    const { path, lengthBytes: size } = contents.files[at]!
    return { path: path.join('/'), size, offset: (totalBytes += size) - size }
  })
  const open = (file: number) => streamableFileOf(torrent, contents, file, indexes)
  if (item === undefined) return sendPage(visit, contents, files, totalBytes, Number(query.get('from')) >>> 0)
  if (item === 'zip') {
    const { zip, sizeBytes } = await createZip(
      files.map(({ size }, file) => ({
        // The paths on disk are sanitized, unlike those in a torrent from elsewhere.
        path: torrent.fileManager!.relativePathOf(indexes[file]!),
        size,
        async *read() {
          yield* open(file)!.read(0, size, signal)
        },
      })),
      signal,
    )
    if (!writeFileHead(response, { name: `${contents.name}.zip`, sizeBytes }, true, false)) return
    if ((await download(visit, zip, sizeBytes)) === sizeBytes)
      torrent.swarm.recipients!.finished.add(visit.address)
    return
  }
  const file = open(Number(item))
  if (file === null) return sendError(response, 404, 'The share has no such file.')
  // Browsers resume a download only if it has a validator. The file at a URL never changes.
  response.setHeader('etag', `"${item}"`)
  const range = writeFileHead(response, file, !query.has('preview'))
  if (range === null) return
  const bytes = file.read(range.from, range.to, signal)
  if (query.has('preview')) return await send(visit, bytes)
  const from = files[Number(item)]!.offset + range.from
  const received = await download(visit, bytes, range.to - range.from)
  torrent.swarm.recipients!.addRange(visit.address, [from, from + received], totalBytes)
}

function sendPage(
  { torrent, response }: Visit,
  { infoHashV1, infoHashV2, name }: Contents,
  files: SharedFile[],
  sizeBytes: number,
  from: number,
): void {
  const { published, tiers } = torrent.record
  const { accept, host } = response.req.headers
  // The trackers of a torrent from elsewhere can have a passkey in any form.
  const trackers = published ? tiers.flat().flatMap((url) => shareableUrl(url) ?? []) : []
  // The requested address is right on each side of a NAT. The others could belong to other hosts there.
  const { hostname: address = '', port } = URL.parse(`http://${host}`) ?? {}
  const { magnet } = withOwnAddresses(
    torrent,
    magnetLink({ infoHashV1, infoHashV2, name, sizeBytes, trackers }),
    isIPv4(address) ? [{ address, port: Number(port || 80) }] : undefined,
  )
  if (accept?.includes('application/x-bittorrent')) response.writeHead(302, { location: magnet }).end()
  else
    response
      .writeHead(200, PAGE_HEADERS)
      .end(renderPage(`/${linkSecretOf(torrent)}`, name, files, sizeBytes, magnet, from))
}

/**
 * Sends a body as a download that the sender sees. Resolves, once the connection has closed, to an upper
 * bound of the bytes that have arrived. That is `sizeBytes` only if the stream has ended (see `toStream`): a
 * client that leaves data unread resets the connection.
 */
async function download(visit: Visit, bytes: AsyncIterable<Uint8Array>, sizeBytes: number): Promise<number> {
  const { socket } = visit.response.req
  const { downloads } = visit.torrent.swarm.recipients!
  const status = { address: visit.address, progress: 0 }
  let sent = 0
  downloads.add(status)
  await Promise.allSettled([
    new Promise((resolve) => socket.once('close', resolve)),
    send(visit, bytes, (count) => (status.progress = (sent += count) / sizeBytes)),
  ])
  downloads.delete(status)
  return socket.readableEnded ? sent : Math.min(sent, sizeBytes - 1)
}

/** Sends a body within the agent's upload limit. A failure destroys the response. */
function send(
  { torrent, response, signal, mayContinue }: Visit,
  bytes: AsyncIterable<Uint8Array>,
  onSent?: (count: number) => void,
): Promise<void> {
  const { uploadBucket } = torrent.context.peerManager
  return pipeline(async function* () {
    for await (const chunk of bytes) {
      while (uploadBucket.msUntilAllowed(performance.now()) > 0)
        await sleep(RATE_LIMIT_WAIT_MS, null, { signal })
      if (!mayContinue()) throw new Error('the link has ended')
      uploadBucket.spend(chunk.length)
      onSent?.(chunk.length)
      yield chunk
    }
  }, response)
}
