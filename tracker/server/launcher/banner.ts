// Formats the startup banners of `skep start`, with the addresses and announce URLs to paste.

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { addressesForHost } from '@skep/cli/addresses.ts'
import { quoteShellWords, skepCommand } from '@skep/cli/terminal/shell-quote.ts'
import { OPTIONS } from '../../config/options.ts'
import type { TrackerConfig } from '../../config/types.ts'
import { parseAddress } from '../../frontend/http/common/address.ts'
import { portOffset } from '../../multicast/common/options.ts'
import {
  addressClass4,
  addressClass6,
  addressRejectionMessage,
  PRIVATE,
  PUBLIC,
} from '../../swarm/table/address.ts'
import type { Settings } from '../../swarm/table/settings.ts'
import type { RunningReplica } from '../startup/replica.ts'

/** Returns the banner for a single replica. */
export function singleReplicaBanner(running: RunningReplica, id: number, config: TrackerConfig): string {
  const { ports, hosts, networkKey, settings } = running
  const names = hosts.flatMap(addressesForHost)
  const ctl = ctlCommandLine('status', ports.control, config)
  const { allowPrivate } = settings()
  const s = config.tls === 'required' ? 's' : ''
  const urls = ['udp', `http${s}`].flatMap((kind) =>
    names.map((host) => urlLine(kind, host, kind === 'udp' ? ports.udp : ports.http, allowPrivate)),
  )
  urls.push(webSocketUrlLine(s, names[0]!, ports.http))
  return `
  Skep ${version()} is running: one tracker replica, ${config.name} (ID ${id}).

  Announce URLs (paste into a client or a .torrent):
${urls.join('\n')}

  Statistics   http${s}://${names[0]}:${ports.http}/stats   (also /, /metrics, /readyz)
  Control API  ${config.controlHost} port ${ports.control}: ${ctl}
  Data         ${config.dataDir}${networkKey.created ? `  (new network key: ${networkKey.path})` : ''}
${sidecarLine(ports, config)}
  Press Ctrl-C to stop. The data is kept for the next start.

`
}

/** Returns the line with the sidecar command, or '' if no sidecar can run here. */
function sidecarLine({ control, proxiedUdp }: RunningReplica['ports'], config: TrackerConfig): string {
  if (process.platform !== 'linux' || proxiedUdp === 0) return ''
  return `  Multicast    ${sidecarCommand(proxiedUdp, control, config)}   (optional: lets clients on the local network discover the tracker)\n`
}

function sidecarLines(rows: readonly ClusterRow[], config: TrackerConfig, keyFile: string): string {
  if (process.platform !== 'linux' || rows.some(({ proxiedUdpPort }) => proxiedUdpPort === 0)) return ''
  const lines = rows.map((row) => `    ${sidecarCommand(row.proxiedUdpPort, row.control, config, keyFile)}\n`)
  return `
  To let clients on the local network discover the cluster, run one sidecar per replica:
${lines.join('')}`
}

function sidecarCommand(
  proxiedUdp: number,
  control: number,
  config: TrackerConfig,
  keyFile?: string,
): string {
  const args = [
    'multicast',
    ...(proxiedUdp === OPTIONS.proxiedUdpPort.default ? [] : ['--replica', `127.0.0.1:${proxiedUdp}`]),
    ...(control === OPTIONS.controlPort.default + portOffset(proxiedUdp)
      ? []
      : ['--control', `127.0.0.1:${control}`]),
    ...keyFlags(config, keyFile),
  ]
  return `${skepCommand()} ${quoteShellWords(args)}`
}

/** Returns the message printed before startup, since the first start in a directory takes a moment. */
export const startingMessage = (config: TrackerConfig): string =>
  existsSync(join(config.dataDir, 'replica'))
    ? `skep: starting ${config.name} with the existing data in ${config.dataDir}\n`
    : `skep: starting ${config.name} as a new single-replica tracker in ${config.dataDir}${config.restoreFrom === null ? '' : `, restored from ${config.restoreFrom}`}\n`

const urlLine = (kind: string, host: string, port: number, allowPrivate: Settings['allowPrivate']): string =>
  `    ${kind}://${host}:${port}/announce${addressRejectionNote(host, allowPrivate)}`

/**
 * Formats the WebSocket announce URL. It needs no rejection note, because WebTorrent peers have no address.
 */
const webSocketUrlLine = (s: string, host: string, port: number): string =>
  `    ws${s}://${host}:${port}/announce   (browsers: WebTorrent)`

/** Returns a warning if announces from this address would be rejected, or '' otherwise. */
export function addressRejectionNote(host: string, allowPrivate: Settings['allowPrivate']): string {
  const address = parseAddress(host.replace(/^\[|\]$/g, ''))
  if (address === null) return ''
  const [a = 0, b = 0, c = 0, d = 0] = address.words
  const kind = address.v6 ? addressClass6(a, b, c, d) : addressClass4(a)
  if (kind === PUBLIC || (kind === PRIVATE && allowPrivate !== 'off')) return ''
  return `   (clients at this address are rejected: ${addressRejectionMessage(kind, address.v6, [a, b, c, d])})`
}

/** A running replica of `skep start --replicas`. */
export type ClusterRow = {
  readonly name: string
  readonly id: number
  readonly pid: number
  readonly udp: number
  readonly http: number
  readonly control: number
  readonly replicaPort: number
  /**
   * The UDP port for proxies and the multicast sidecar, or 0 if it is disabled or was chosen by the system.
   */
  readonly proxiedUdpPort: number
  readonly dataDir: string
  readonly hosts: readonly string[]
  readonly allowPrivate: Settings['allowPrivate']
}

const REPLICA_COLUMNS = ['replica', 'ID', 'process', 'UDP', 'HTTP', 'control', 'replicas', 'data']

/** Returns the banner for a cluster. */
export function clusterBanner(rows: readonly ClusterRow[], config: TrackerConfig, keyFile: string): string {
  const cells = rows.map((r) =>
    [r.name, r.id, r.pid, r.udp, r.http, r.control, r.replicaPort, r.dataDir].map(String),
  )
  const widths = REPLICA_COLUMNS.map(
    (title, i) => Math.max(title.length, ...cells.map((row) => row[i]!.length)) + 2,
  )
  const line = (row: readonly string[]): string =>
    `    ${row.map((cell, i) => cell.padEnd(widths[i]!)).join('')}`.trimEnd()
  const names = rows[0]!.hosts.flatMap(addressesForHost)
  const s = config.tls === 'required' ? 's' : ''
  const urls = (['udp', 'http'] as const).flatMap((kind) =>
    rows.map((row) => urlLine(kind === 'http' ? `http${s}` : kind, names[0]!, row[kind], row.allowPrivate)),
  )
  urls.push(...rows.map((row) => webSocketUrlLine(s, names[0]!, row.http)))
  return `
  Skep ${version()} is running: a cluster of ${rows.length} replicas, one process each.

${[REPLICA_COLUMNS, ...cells].map(line).join('\n')}

  Announce URLs, one per tier (paste them with a blank line between tiers):
${urls.join('\n')}
  Every replica knows all peers, and a client that gets no response tries the next tier${otherAddressesNote(names, rows[0]!.allowPrivate)}.

  Members      ${ctlCommandLine('members', rows[0]!.control, config, keyFile)}   (shows the leader; any control port works)
  Network key  ${keyFile}
${sidecarLines(rows, config, keyFile)}
  Press Ctrl-C to stop all replicas. The data is kept. To try a failover, kill -9 one of the processes.

`
}

/** Lists the replicas' other addresses, except those from which announces would be rejected. */
function otherAddressesNote(names: readonly string[], allowPrivate: Settings['allowPrivate']): string {
  const accepted = names.slice(1).filter((name) => addressRejectionNote(name, allowPrivate) === '')
  return accepted.length === 0 ? '' : `; the replicas also listen on ${accepted.join(', ')}`
}

/** Returns the `skep ctl` command line for the replica at this control port. */
function ctlCommandLine(
  subcommand: string,
  control: number,
  config: TrackerConfig,
  keyFile?: string,
): string {
  const port = control === OPTIONS.controlPort.default ? [] : ['--control-port', String(control)]
  return `${skepCommand()} ${quoteShellWords(['ctl', subcommand, ...port, ...keyFlags(config, keyFile)])}`
}

/** Returns the flags that locate the network key. */
const keyFlags = ({ networkKeyFile, dataDir }: TrackerConfig, keyFile?: string): string[] =>
  networkKeyFile !== null
    ? ['--network-key-file', keyFile ?? networkKeyFile]
    : dataDir === OPTIONS.dataDir.default
      ? []
      : ['--data-dir', dataDir]

export function version(): string {
  return JSON.parse(readFileSync(new URL('../../../package.json', import.meta.url), 'utf8')).version
}
