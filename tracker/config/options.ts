// The tracker's option table. The help, shell completion, SKEP_* variables, config file, --print-config and
// docs/reference/configuration.md are all derived from it.

import { type ConfigOf, optionGroup } from '@skep/runtime/options/options.ts'
import {
  ADDRESS,
  ADDRESSES,
  byteSizeOption,
  choiceOption,
  countOption,
  HOST,
  HOST_NAMES,
  listOption,
  NAME,
  NETWORKS,
  OPTIONAL_FILE,
  optionalCountOption,
  PORT,
  portsOption,
  SWITCH,
  secondsOption,
} from '@skep/runtime/options/values.ts'
import { isPublicUrl } from '@skep/wire/tracker/public-urls.ts'
import { MAX_WEBSOCKET_LIMIT } from '@skep/wire/tracker/websocket-memory.ts'
import { isPublicAddress } from '../swarm/table/address.ts'
import { REPLICA_OPTIONS, STORAGE_OPTIONS } from './replica-options.ts'
import { BOOTSTRAP_OPTIONS } from './settings.ts'

/** A replica's effective configuration, after merging all sources. */
export type TrackerConfig = ConfigOf<typeof OPTIONS>
export type ConfigKey = keyof TrackerConfig

const KIB = 1024
const MIB = 1024 * KIB
const GIB = 1024 * MIB
const EXTRA_PORTS = portsOption(8)

const ADDRESS_OPTIONS = optionGroup('Names and addresses', {
  name: {
    type: NAME,
    default: 'r0',
    description: 'Name of this replica, unique within the cluster.',
  },
  id: {
    type: optionalCountOption('number', 1, 65_535),
    default: null,
    defaultText: 'the number at the end of its name plus one (r0 gets 1), or the lowest free ID',
    description: 'Short numeric ID of this replica, unique within the cluster.',
  },
  hosts: {
    flag: 'host',
    type: ADDRESSES,
    default: ['0.0.0.0', '::'],
    description: 'Addresses to listen on for UDP and HTTP announces.',
  },
  udpPort: {
    type: PORT,
    default: 6969,
    description: 'UDP port of the tracker (BEP 15).',
  },
  httpPort: {
    type: PORT,
    default: 8168,
    description: 'TCP port for HTTP announces and scrapes, the web UI and /stats.',
  },
  extraUdpPorts: {
    type: EXTRA_PORTS,
    default: [],
    description: 'More ports that serve the same as --udp-port, for torrents with older announce URLs.',
  },
  extraHttpPorts: {
    type: EXTRA_PORTS,
    default: [],
    description: 'More ports that serve the same as --http-port, for torrents with older announce URLs.',
  },
  healthHosts: {
    flag: 'health-host',
    type: ADDRESSES,
    default: ['127.0.0.1'],
    description: 'Addresses of --health-port. The container image sets all addresses.',
  },
  healthPort: {
    type: PORT,
    default: 8167,
    description:
      'Dedicated TCP port for /livez, /readyz, /stats and /metrics. Skipped if the default port is in use.',
  },
  metricsFrom: {
    type: NETWORKS,
    default: ['10.0.0.0/8', '172.16.0.0/12', '192.168.0.0/16', '100.64.0.0/10', 'fc00::/7'],
    defaultText: 'private networks',
    description: 'Networks that may read /stats and /metrics on --health-port, besides loopback.',
  },
  statsPort: {
    type: choiceOption('http', 'health'),
    default: 'http',
    description:
      "With http, anybody can read an open tracker's totals on --http-port. With health, they need a token there.",
  },
  publicUrls: {
    flag: 'public-url',
    type: listOption(
      'url,...',
      'host names or URLs such as https://tracker.example.org or udp://tracker.example.org:6969',
      0,
      isPublicUrl,
    ),
    default: [],
    description:
      "The address at which clients reach the cluster, used in every printed announce URL. A URL such as https://tracker.example.org sets the scheme and port too, and a host name keeps the replica's ports. List one per replica for failover.",
  },
  externalIps: {
    flag: 'external-ip',
    type: listOption('address,...', 'public IP addresses', 0, isPublicAddress, 2),
    default: [],
    description:
      'The public address at which clients outside get the peers on this machine or its LAN. At most one for IPv4 and one for IPv6. Use the same value on all replicas.',
  },
  proxiedUdpHost: {
    type: ADDRESS,
    default: '127.0.0.1',
    description: 'Address to listen on for proxied UDP.',
  },
  proxiedUdpPort: {
    type: PORT,
    default: 5557,
    description:
      'UDP port for proxies and the multicast sidecar. Each datagram needs a PROXY or SPP header. 0 disables it. Skipped if the default port is in use.',
  },
  controlHost: {
    type: HOST,
    default: '127.0.0.1',
    description: 'Address of the control API.',
  },
  controlPort: {
    type: PORT,
    default: 8169,
    description: 'TCP port of the control API, which skep ctl uses.',
  },
  controlNames: {
    type: HOST_NAMES,
    default: [],
    description:
      "More host names under which the control API may be called. It always accepts IP addresses, this machine's name, --replica-address and the names in --tls-cert.",
  },
})

const CLUSTER_OPTIONS = optionGroup('Cluster settings', {
  memoryBytes: {
    flag: 'memory',
    type: byteSizeOption(16 * MIB, 1024 * GIB),
    default: 512 * MIB,
    description:
      'Maximum size of the swarm table. Memory is used only as the table fills. The table grows once all replicas run with a larger value, and never shrinks.',
  },
  peerDetails: {
    type: SWITCH,
    default: true,
    description:
      'Store the peer_id and byte counts of each peer, fixed at bootstrap. With off, a peer needs about a third of the memory.',
  },
  ...BOOTSTRAP_OPTIONS,
})

const ACCESS_OPTIONS = optionGroup('Access control', {
  allowListFile: {
    flag: 'allow-list',
    type: OPTIONAL_FILE,
    default: null,
    description: 'File of info_hashes to track; all other torrents are rejected. Reloaded on change.',
  },
  denyListFile: {
    flag: 'deny-list',
    type: OPTIONAL_FILE,
    default: null,
    description: 'File of info_hashes to reject; their swarms are hidden. Reloaded on change.',
  },
  denyNetworksFile: {
    flag: 'deny-networks',
    type: OPTIONAL_FILE,
    default: null,
    description:
      'File of networks whose traffic is dropped, such as 192.0.2.0/24 or 2001:db8::/32. Reloaded on change.',
  },
  floodThreshold: {
    type: countOption('changes/s', 0, 10_000_000),
    default: 40_000,
    description:
      'Joins, completions and leaves per second above which this replica applies rate limits. Short bursts are exempt. Anonymous joins from the busiest senders then get peers but are not stored, and their other changes get no response (UDP) or a 503 (HTTP). When datagrams queue up, heavy senders are served last. 0 disables both, and the fair shares of the table and the feed.',
  },
})

const UDP_OPTIONS = optionGroup('UDP', {
  udpWorkerCount: {
    flag: 'udp-workers',
    type: countOption('threads', 1, 64),
    default: 1,
    description:
      'Number of threads that serve UDP. The status says when more are needed, which requires Linux.',
  },
  udpMaxResponseBytes: {
    flag: 'udp-max-response-size',
    type: byteSizeOption(512, 1472),
    default: 1200,
    description: 'Maximum size of a UDP response. Larger responses hold more peers but may be fragmented.',
  },
})

const HTTP_OPTIONS = optionGroup('HTTP', {
  httpAnnounces: {
    type: SWITCH,
    default: true,
    description:
      'Announces and scrapes over HTTP and WebSocket. With off, they fail and only UDP URLs are listed. The port still serves the web UI, the APIs and probes. Use the same value on all replicas.',
  },
  intervalMinSeconds: {
    flag: 'interval-min',
    type: secondsOption(0, 86_400),
    default: 0,
    defaultText: '0s (none)',
    description:
      'Minimum interval for lonely peers and for browsers in small swarms, and the "min interval" of HTTP responses. The value of --interval-max turns short intervals off. The tracker checker of Torrust requires "min interval", so it rejects the default.',
  },
  trustedProxies: {
    type: NETWORKS,
    default: [],
    description:
      'Networks that may report client addresses: by X-Forwarded-For, by the PROXY protocol, or through --proxied-udp-port.',
  },
  trustedProxiesFile: {
    type: OPTIONAL_FILE,
    default: null,
    description: 'File of more trusted networks, one per line. Reloaded on change.',
  },
  fullScrape: {
    type: SWITCH,
    default: false,
    description: 'Return all torrents for a scrape without an info_hash.',
  },
  maxHttpConnections: {
    type: countOption('connections', 1, 1_000_000),
    default: 10_000,
    description:
      'Maximum number of open HTTP connections other than WebSockets, capped by the open file limit. One IP address may use up to a quarter of them.',
  },
  maxWebSockets: {
    flag: 'max-websockets',
    type: optionalCountOption('sockets', 1, MAX_WEBSOCKET_LIMIT),
    default: null,
    defaultText: 'as many as fit into the memory beside the swarm table',
    description: "Maximum number of browsers' WebSockets, capped at 90% of the open file limit or less.",
  },
})

const TLS_OPTIONS = optionGroup('TLS for HTTP and the control API', {
  tlsCertFile: {
    flag: 'tls-cert',
    type: OPTIONAL_FILE,
    default: null,
    description:
      'PEM file with the certificate, followed by any intermediate certificates. Reloaded on change. skep ctl certs creates test certificates.',
  },
  tlsKeyFile: {
    flag: 'tls-key',
    type: OPTIONAL_FILE,
    default: null,
    description: 'PEM file with the unencrypted private key for --tls-cert. Reloaded on change.',
  },
  tls: {
    type: choiceOption('required', 'optional', 'off'),
    default: 'optional',
    defaultText: 'optional with a certificate, otherwise off',
    description:
      'TLS on the HTTP and control ports: optional also accepts plain HTTP, and required redirects it to HTTPS. The control API always accepts plain HTTP from loopback.',
  },
  allowPlaintext: {
    type: SWITCH,
    default: false,
    description: 'Send tokens to other machines without TLS. Use it only on a network that you trust.',
  },
  hsts: {
    type: SWITCH,
    default: false,
    description:
      'Send the HSTS header, so that browsers use only HTTPS for six months. This is hard to undo.',
  },
})

const LOG_OPTIONS = optionGroup('Logging', {
  logLevel: {
    type: choiceOption('trace', 'debug', 'info', 'warn', 'error', 'fatal'),
    default: 'info',
    description: 'Minimum severity to log. Requests are never logged.',
  },
  logFormat: {
    type: choiceOption('auto', 'json', 'pretty'),
    default: 'auto',
    description: 'Log format. auto uses pretty on a terminal and json otherwise.',
  },
})

export const OPTIONS = {
  ...ADDRESS_OPTIONS,
  ...REPLICA_OPTIONS,
  ...STORAGE_OPTIONS,
  ...CLUSTER_OPTIONS,
  ...ACCESS_OPTIONS,
  ...UDP_OPTIONS,
  ...HTTP_OPTIONS,
  ...TLS_OPTIONS,
  ...LOG_OPTIONS,
}
