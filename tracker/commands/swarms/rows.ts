// Formats swarms and peers as aligned text, truncated to the terminal width and with names sanitized.

import { formatEndpoint } from '@skep/runtime/options/values.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { fixedWidthTable } from '@skep/runtime/terminal/table.ts'
import { formatCount, formatDuration, formatNumber, formatSize } from '@skep/wire/format.ts'
import type { ListedSwarm, SwarmPeers } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import type { SwarmSummary } from './json.ts'
import { formatTorrentMetadata } from './publication.ts'

/** In narrower terminals an info hash is abbreviated to a prefix, which `skep swarms show` also accepts. */
const MIN_TERMINAL_WIDTH_FOR_FULL_HASH = 100
const SHORT_HASH_DIGITS = 12

/**
 * Returns the table's header and row formatter. `columns` is the terminal width, or Infinity for no
 * truncation.
 */
export function swarmTableFormatter(columns: number) {
  const digits = columns < MIN_TERMINAL_WIDTH_FOR_FULL_HASH ? SHORT_HASH_DIGITS : 40
  return fixedWidthTable<SwarmSummary>(
    [
      ['seeders', 8, ({ seeders }) => formatNumber(seeders)],
      ['leechers', 9, ({ leechers }) => formatNumber(leechers)],
      ['completed', 10, ({ completed }) => formatNumber(completed)],
      [
        'size',
        11,
        ({ publication }) => (publication === undefined ? '-' : formatSize(publication.sizeBytes)),
      ],
      ['info-hash', digits + 2, ({ infoHash }) => infoHash.toHex().slice(0, digits)],
    ],
    ({ publication }) => publication?.name ?? '-',
    columns,
  )
}

/** Formats all details of one swarm. */
export function formatSwarmDetails(swarm: ListedSwarm, peers: SwarmPeers | undefined): string {
  const { publication: metadata, infoHash, seeders, leechers, completed } = swarm
  const published =
    metadata === undefined
      ? ['Unpublished torrent (name unknown)']
      : [
          sanitizeForTerminal(metadata.name),
          `  ${formatTorrentMetadata(metadata)}, published ${formatDuration(Number(metadata.ageSeconds))} ago`,
        ]
  return [
    ...published,
    `  info-hash ${infoHash.toHex()}`,
    `  ${formatCount(seeders, 'seeder')}, ${formatCount(leechers, 'leecher')}, completed ${formatCount(completed, 'time')}`,
    ...(peers === undefined ? [] : formatPeerLines(peers)),
  ].join('\n')
}

function formatPeerLines({ peers, moreCount }: SwarmPeers): string[] {
  const endpoint = (address: string, port: number): string =>
    address === '' ? 'a browser' : formatEndpoint({ host: address, port })
  const rows = peers.map((peer) => {
    const { client, address, port, seeder, downloadedBytes, leftBytes, passkeyName } = peer
    const user = passkeyName === '' ? '' : `, user ${sanitizeForTerminal(passkeyName)}`
    const left = leftBytes === undefined ? 'unknown amount' : formatSize(leftBytes)
    const age = peer.amountsOutdated ? ' (amounts of an earlier announce)' : ''
    const details = `downloaded ${formatSize(downloadedBytes)}, ${left} left, ${sanitizeForTerminal(client)}${user}${age}`
    return `  ${seeder ? 'seeder ' : 'leecher'} ${endpoint(address, port).padEnd(22)} ${client === '' ? '' : details}`.trimEnd()
  })
  return moreCount === 0 ? rows : [...rows, `  and ${formatCount(moreCount, 'more peer')}`]
}
