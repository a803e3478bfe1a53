// Serves short links over HTTP on the peer port, which is another origin than the control port:
//
//   /SECRET                  the download page, or for a torrent client a redirect to the magnet link
//   /SECRET/zip/NAME         all files
//   /SECRET/dates            the mtime of each file by its number, in JSON as Unix time in milliseconds
//   /SECRET/NUMBER/NAME      one file; a picture or video is inline with `?view` or `?preview`
//
// A URL selects a file only by its number, and the bytes come from the torrent, so no path reaches the file
// system. Each connection carries one request.

import { createServer } from 'node:http'
import { isIPv4 } from 'node:net'
import { magnetLink } from '@skep/wire/bittorrent/magnet.ts'
import { shareableUrl } from '@skep/wire/tracker/announce-url.ts'
import { findLinkedTorrent, registerShortLink, withOwnAddresses } from '../../handlers/link.ts'
import type { Session } from '../../session/session.ts'
import { isCreatedHere } from '../../session/state/record.ts'
import { streamableFileOf } from '../../session/stream-reader.ts'
import { chunksOf, type ReadAt, TorrentReader } from '../../session/torrent-reader.ts'
import { sendError, writeFileHead } from '../control/media.ts'
import { isUnavailable, type Listing, listingOf, type SharedFile, statSharedFiles, zipOf } from './files.ts'
import { FILES_UNAVAILABLE, PAGE_HEADERS, renderPage, SMALL_PREVIEW_BYTES } from './page.ts'
import { Visit, Visits } from './visits.ts'

const LINK_PATH = /^\/([\w-]{22})(?:\/(zip|dates|\d+)(?:\/[^/?]*)?)?\/?(?:\?(.*))?$/
const LINK_ENDED = 'This link is wrong or has ended. Ask for a new one.'
const TOO_MANY = 'Too many downloads are running. Try again when one has ended.'
const FILE_UNAVAILABLE =
  'This file, or one beside it, is missing or has changed at the sender. Ask the sender to share the files again.'

/** Serves the session's short links until its peer port closes. */
export function serveShortLinks(session: Session): void {
  const { connectionManager } = session.context.peerManager
  const visits = new Visits(connectionManager.limits.maxConnections)
  for (const torrent of session.torrents.values()) registerShortLink(torrent)
  connectionManager.onHttpConnection = (stream, address, admit) => {
    const server = createServer().once('request', async ({ url = '' }, response) => {
      const [, secret = '', item, query] = LINK_PATH.exec(url) ?? []
      const torrent = findLinkedTorrent(session, secret)
      response
        .setHeader('connection', 'close')
        .setHeader('referrer-policy', 'no-referrer')
        .setHeader('x-content-type-options', 'nosniff')
      if (torrent === null) return sendError(response, 404, LINK_ENDED)
      const visit = new Visit(torrent, address, response, () => findLinkedTorrent(session, secret) !== null)
      if (!visits.tryAdmit(visit)) return sendError(response, 429, TOO_MANY)
      admit()
      try {
        const [listing, parameters] = [await listingOf(torrent), new URLSearchParams(query)]
        if (!visit.isLinkValid()) return sendError(response, 404, LINK_ENDED)
        if (item === undefined) return sendPage(visit, listing, Number(parameters.get('from')) >>> 0)
        if (item === 'zip') return await sendZip(visit, listing)
        if (item === 'dates') return await sendDates(visit, listing)
        return await sendFile(visit, listing, Number(item), parameters, visits)
      } catch {
        return response.headersSent
          ? visit.close()
          : sendError(response, 409, 'The sender cannot read this file.')
      }
    })
    server.emit('connection', stream)
  }
}

async function sendFile(
  visit: Visit,
  listing: Listing,
  number: number,
  query: URLSearchParams,
  visits: Visits,
) {
  const { torrent, address, response, signal } = visit
  const shared = listing.files.find((file) => file.number === number)
  if (shared === undefined) return void sendError(response, 404, 'The share has no such file.')
  if (isUnavailable(torrent, listing, number)) return void sendError(response, 409, FILE_UNAVAILABLE)
  const file = streamableFileOf(torrent, listing.contents, number, listing.indexes)!
  const [stored] = await statSharedFiles(torrent, listing, [shared])
  // Browsers resume a download only if it has a validator. The file at a URL never changes.
  response
    .setHeader('etag', `"${number}"`)
    .setHeader('last-modified', new Date(stored!.modifiedAt).toUTCString())
  const isInline = query.has('view') || query.has('preview')
  const range = writeFileHead(response, file, !isInline)
  if (range === null) return
  const chunks = file.read(range.from, range.to, signal)
  const isLargePreview = query.has('preview') && shared.size > SMALL_PREVIEW_BYTES
  if (isInline)
    return await visit.send(chunks, { mustWait: () => isLargePreview && visits.isDownloading(address) })
  const to = await visit.download(chunks, range, shared.size)
  torrent.swarm.recipients!.addRange(
    address,
    [shared.offset + range.from, shared.offset + to],
    listing.sizeBytes,
  )
}

async function sendZip(visit: Visit, listing: Listing): Promise<void> {
  const { torrent, address, response, signal } = visit
  const { contents, indexes } = listing
  if (torrent.lifecycle.failure?.unavailableFiles) return void sendError(response, 409, FILES_UNAVAILABLE)
  const zip = await zipOf(torrent, listing, signal)
  const { sizeBytes } = zip
  response.setHeader('etag', `"${zip.digest}"`)
  const range = writeFileHead(response, { name: `${contents.name}.zip`, sizeBytes }, true)
  if (range === null) return
  using reader = new TorrentReader(torrent, contents.piecesCount * contents.pieceLengthBytes, signal)
  const read: ReadAt = (into, from) =>
    zip.read(into, from, ({ number }, bytes, at) =>
      reader.read(bytes, contents.files[indexes[number]!]!.offsetBytes + at),
    )
  const to = await visit.download(chunksOf(read, range.from, range.to), range, sizeBytes)
  torrent.swarm.recipients!.addRange(address, [range.from, to], sizeBytes)
}

async function sendDates({ torrent, response, signal }: Visit, listing: Listing): Promise<void> {
  const { entries } = await zipOf(torrent, listing, signal)
  const dates = Object.fromEntries(entries.map(({ number, modifiedAt }) => [number, modifiedAt]))
  response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(dates))
}

function sendPage({ torrent, response }: Visit, listing: Listing, from: number): void {
  const { contents, files, sizeBytes } = listing
  const { infoHashV1, infoHashV2, name } = contents
  const { record, linkSecret } = torrent
  const { accept, host } = response.req.headers
  // The trackers of a torrent from elsewhere can have a passkey in any form.
  const trackers = isCreatedHere(record) ? record.tiers.flat().flatMap((url) => shareableUrl(url) ?? []) : []
  // The requested address is right on each side of a NAT. The others could belong to other hosts there.
  const { hostname: address = '', port } = URL.parse(`http://${host}`) ?? {}
  const { magnet } = withOwnAddresses(
    torrent,
    magnetLink({ infoHashV1, infoHashV2, name, sizeBytes, trackers }),
    isIPv4(address) ? [{ address, port: Number(port || 80) }] : undefined,
  )
  if (accept?.includes('application/x-bittorrent')) response.writeHead(302, { location: magnet }).end()
  else {
    const isMissing = torrent.lifecycle.failure?.unavailableFiles
      ? ({ number }: SharedFile) => isUnavailable(torrent, listing, number)
      : undefined
    const page = { base: `/${linkSecret}`, name, files, sizeBytes, magnet, isUnavailable: isMissing }
    response.writeHead(200, PAGE_HEADERS).end(renderPage(page, from))
  }
}
