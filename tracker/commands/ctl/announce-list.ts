// Implements `skep ctl announce-list`, which prints announce URLs for a torrent or client, one tier per
// replica and protocol (BEP 12). Clients keep the address they first resolved, and most UDP clients never try
// a host name's second address, so failover needs a separate URL for each replica. Without host arguments,
// the replica's `--public-url` or else the members' internal addresses are used.

import { ExitError, UsageError } from '@skep/runtime/command.ts'
import { parseChoice } from '@skep/runtime/options/arguments.ts'
import type { AnnouncePorts } from '@skep/wire/tracker/public-urls.ts'
import { formatTrackerRecord, type TrackerPort } from '@skep/wire/tracker/tracker-records.ts'
import {
  ANNOUNCE_PROTOCOLS,
  type AnnounceEndpoint,
  announcePortsOf,
  announceTiersOf,
  clusterAnnounceTiers,
} from '../../admin/control/endpoints.ts'
import { CONNECTION_CONFIG_KEYS, type CtlContext, type CtlSubcommand } from './subcommand.ts'

export const ANNOUNCE_LIST_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'announce-list',
    summary: 'Print announce URLs for a client or .torrent file, one tier per replica.',
    args: [
      [
        '[host...]',
        'public addresses of the replicas, as host or host:UDP-port:HTTP-port; default: --public-url of the replica, or their advertised addresses',
      ],
    ],
    options: [
      [
        '--only <udp|http|ws>',
        'Print one protocol only. The default is UDP, then HTTP, then WebSocket (WebTorrent).',
      ],
      ['--dns', 'Print DNS records that tell clients the tracker ports of these hosts (BEP 34).'],
    ],
    configKeys: [...CONNECTION_CONFIG_KEYS, 'udpPort', 'httpPort', 'httpAnnounces'],
    isOffline: (args) => args.length > 0,
    run: runAnnounceList,
  },
]

/** TTL of the printed DNS records. */
const DNS_RECORD_TTL_SECONDS = 3600

async function runAnnounceList(
  { client, config, options, printToStderr, printResult }: CtlContext,
  ...hosts: string[]
): Promise<void> {
  const { udpPort, httpPort } = config
  const ports: AnnouncePorts = { udpPort, httpPort }
  const only = parseChoice('--only', options.only, ANNOUNCE_PROTOCOLS)
  const status = hosts.length === 0 ? await client.status({}) : null
  const isUdpOnly = status?.udpOnly ?? !config.httpAnnounces
  if (isUdpOnly && (only ?? 'udp') !== 'udp')
    throw new ExitError(`cannot list ${only} URLs: --http-announces is off, so use --only udp`)
  let tiers = announceTiersOf(
    hosts.map((host) => parseAnnounceEndpoint(host, ports)),
    isUdpOnly ? 'udp' : only,
  )
  if (status !== null) {
    tiers = clusterAnnounceTiers(status, announcePortsOf(status), only)
    if (tiers.length === 0)
      throw new ExitError(
        'this replica has no advertised address; give the public host names with skep ctl announce-list HOST..., or start it with --public-url',
      )
  }
  if (options.dns === true) {
    const records = dnsTxtRecordsByHost(tiers.flat())
    if (records.size === 0)
      throw new UsageError('--dns needs host names, because IP addresses have no TXT records')
    const lines = [...records].map(
      ([host, record]) => `${host}. ${DNS_RECORD_TTL_SECONDS} IN TXT "${record}"`,
    )
    printResult(Object.fromEntries(records), lines.join('\n'))
    printToStderr(
      'Clients that support BEP 34 announce only to the listed ports of these hosts, so list every tracker port.',
    )
    return
  }
  // Clients treat a blank line between URLs as a tier separator.
  printResult({ announce: tiers[0]![0], 'announce-list': tiers }, tiers.join('\n\n'))
  for (const line of announceUrlAdviceLines(tiers.flat())) printToStderr(line)
}

/** Parses `host`, `host:udp:http`, `[v6]` or `[v6]:udp:http`. Throws `UsageError`. */
export function parseAnnounceEndpoint(text: string, ports: AnnouncePorts): AnnounceEndpoint {
  const m = /^(\[[0-9a-fA-F:.]+\]|[^[\]:]+)(?::(\d{1,5}):(\d{1,5}))?$/.exec(text)
  const bare = m === null && /^[0-9a-fA-F:.]*:[0-9a-fA-F:.]*$/.test(text) ? `[${text}]` : undefined
  const [udpPort, httpPort] = [m?.[2] ?? ports.udpPort, m?.[3] ?? ports.httpPort].map(Number) as [
    number,
    number,
  ]
  const host = normalizeHost(bare ?? m?.[1] ?? '')
  if (host === undefined || udpPort < 1 || udpPort > 65_535 || httpPort < 1 || httpPort > 65_535)
    throw new UsageError(`invalid host "${text}": expected host or host:UDP-port:HTTP-port`)
  return { ...ports, host, udpPort, httpPort }
}

/**
 * Returns the normalized host, with international names in Punycode, or undefined if it is invalid.
 * Validation is strict, because users paste the printed URLs into clients without checking them.
 */
function normalizeHost(text: string): string | undefined {
  if (!/^(\[.*\]|[\p{L}\p{M}\p{N}._-]+)$/u.test(text)) return undefined
  const url = URL.parse(`http://${text}`)
  // Reject abbreviated IPv4 addresses such as 10.1, which only some clients accept.
  return url === null || (/^[\d.]+$/.test(text) && url.hostname !== text) ? undefined : url.hostname
}

/** Returns the BEP 34 TXT record for each host name in the announce URLs. IP addresses are skipped. */
export function dnsTxtRecordsByHost(urls: readonly string[]): Map<string, string> {
  const named = urls.map((url) => new URL(url)).filter(({ hostname }) => !/^\[|^[\d.]+$/.test(hostname))
  const portOf = ({ protocol, port }: URL): TrackerPort => ({
    protocol: protocol === 'udp:' ? 'UDP' : 'TCP',
    port: Number(port || (protocol.endsWith('s:') ? 443 : 80)),
  })
  return new Map(
    [...Map.groupBy(named, ({ hostname }) => hostname)].map(([host, own]) => {
      const distinctPorts = new Map(own.map(portOf).map((port) => [`${port.protocol}:${port.port}`, port]))
      return [host, formatTrackerRecord([...distinctPorts.values()])]
    }),
  )
}

const NON_PUBLIC_HOST_PATTERN =
  /^(localhost|127\.|10\.|192\.168\.|172\.(1[6-9]|2\d|3[01])\.|169\.254\.|.*\.(svc|local|internal)$|\[::1\]|\[f[cde])/

function announceUrlAdviceLines(urls: readonly string[]): string[] {
  const hosts = urls.map((url) => new URL(url).hostname)
  const localHost = hosts.find((host) => NON_PUBLIC_HOST_PATTERN.test(host) || !/[.:]/.test(host))
  return [
    ...(localHost === undefined
      ? []
      : [
          `${localHost} is a local address. For public URLs, give the public host names: skep ctl announce-list tracker0.example.org tracker1.example.org`,
        ]),
    'Each URL is a separate tier, so a client that gets no response tries the next. One host name with several addresses gives no UDP failover. Add AAAA records only if IPv6 is as reliable as IPv4.',
    ...(urls.every((url) => url.startsWith('udp'))
      ? []
      : [
          'Transmission, rTorrent and qBittorrent announce to every tier; --only udp halves their announces.',
          'ws:// URLs are for browsers (WebTorrent); other clients ignore them.',
        ]),
  ]
}
