// Formats swarms and peers as aligned text, truncated to the terminal width and with names sanitized.

import { formatMilliseconds } from '@skep/cli/options/values.ts'
import { sanitizeForTerminal, truncateToColumns } from '@skep/cli/terminal/screen.ts'
import { formatCount, formatSize } from '@skep/wire/format.ts'
import type { ListedSwarm, SwarmPeers } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { toHex } from './json.ts'
import { formatTorrentMetadata } from './publication.ts'

/** In narrower terminals an info hash is abbreviated to a prefix, which `skep swarms show` also accepts. */
const MIN_TERMINAL_WIDTH_FOR_FULL_HASH = 100
const SHORT_HASH_DIGITS = 12

type Column = {
  readonly title: string
  readonly widthInChars: number
  readonly formatCell: (swarm: ListedSwarm) => string
}

const numberColumn = (title: string, formatCell: Column['formatCell']): Column => ({
  title,
  widthInChars: title.length + 1,
  formatCell,
})

/** Returns the fixed-width columns. The name follows them, so that it cannot break the alignment. */
const fixedWidthColumns = (digits: number): readonly Column[] => [
  numberColumn('seeders', ({ seeders }) => seeders.toLocaleString('en')),
  numberColumn('leechers', ({ leechers }) => leechers.toLocaleString('en')),
  numberColumn('completed', ({ completed }) => completed.toLocaleString('en')),
  {
    title: 'size',
    widthInChars: 11,
    formatCell: ({ publication }) => (publication === undefined ? '-' : formatSize(publication.sizeBytes)),
  },
  {
    title: 'info-hash',
    widthInChars: digits + 2,
    formatCell: ({ infoHash }) => toHex(infoHash).slice(0, digits),
  },
]

/**
 * Returns the table's header and row formatter. `columns` is the terminal width, or Infinity for no
 * truncation.
 */
export function swarmTableFormatter(columns: number): {
  readonly headerLine: string
  readonly formatRow: (swarm: ListedSwarm) => string
} {
  const visibleColumns = fixedWidthColumns(
    columns < MIN_TERMINAL_WIDTH_FOR_FULL_HASH ? SHORT_HASH_DIGITS : 40,
  )
  const line = (cells: readonly string[], name: string): string =>
    truncateToColumns(
      `${cells.map((cell, i) => cell.padStart(visibleColumns[i]!.widthInChars)).join('')}  ${name}`,
      columns,
    )
  return {
    headerLine: line(
      visibleColumns.map(({ title }) => title),
      'name',
    ),
    formatRow: (swarm) =>
      line(
        visibleColumns.map(({ formatCell }) => formatCell(swarm)),
        swarm.publication === undefined ? '-' : sanitizeForTerminal(swarm.publication.name),
      ),
  }
}

/** Formats all details of one swarm. */
export function formatSwarmDetails(swarm: ListedSwarm, peers: SwarmPeers | undefined): string {
  const { publication: metadata, infoHash, seeders, leechers, completed } = swarm
  const published =
    metadata === undefined
      ? ['Unpublished torrent (name unknown)']
      : [
          sanitizeForTerminal(metadata.name),
          `  ${formatTorrentMetadata(metadata)}, published ${formatAge(metadata.ageSeconds)} ago`,
        ]
  return [
    ...published,
    `  info-hash ${toHex(infoHash)}`,
    `  ${formatCount(seeders, 'seeder')}, ${formatCount(leechers, 'leecher')}, completed ${formatCount(completed, 'time')}`,
    ...(peers === undefined ? [] : formatPeerLines(peers)),
  ].join('\n')
}

function formatPeerLines({ peers, moreCount }: SwarmPeers): string[] {
  const endpoint = (address: string, port: number): string =>
    address === '' ? 'a browser' : address.includes(':') ? `[${address}]:${port}` : `${address}:${port}`
  const rows = peers.map((peer) => {
    const { peerId, address, port, seeder, downloadedBytes, leftBytes } = peer
    const details = `downloaded ${formatSize(downloadedBytes)}, ${formatSize(leftBytes)} left, ${peerIdClientPrefix(peerId)}`
    return `  ${seeder ? 'seeder ' : 'leecher'} ${endpoint(address, port).padEnd(22)} ${peerId.length === 0 ? '' : details}`.trimEnd()
  })
  return moreCount === 0 ? rows : [...rows, `  and ${formatCount(moreCount, 'more peer')}`]
}

/** Returns the client prefix of a peer ID, such as `-TR4000-` (BEP 20). The remaining bytes are random. */
const peerIdClientPrefix = (peerId: Uint8Array): string =>
  String.fromCharCode(...peerId.subarray(0, 8)).replaceAll(/[^\x21-\x7e]/g, '.')

const formatAge = (seconds: bigint): string => {
  const s = Number(seconds)
  return formatMilliseconds(1000 * (s < 3600 ? s : s < 86_400 ? s - (s % 60) : s - (s % 3600)))
}
