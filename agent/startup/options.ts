// The option table of `skep agent`. It defines the help text, environment variables, the `agent:` section of
// the config file, `--print-config` and shell completion. Runtime settings are defined in
// lib/wire/agent/control.ts.

import { type ConfigOf, type Options, type OptionTable, optionKeys } from '@skep/runtime/options/options.ts'
import {
  ADDRESS,
  CONTACT,
  choiceOption,
  countOption,
  FOLDER,
  FOLDERS,
  HOST,
  HOST_NAMES,
  HOST_PORTS,
  listOption,
  OPTIONAL_ADDRESSES,
  OPTIONAL_FILE,
  OPTIONAL_FOLDER,
  OPTIONAL_HOOK,
  OPTIONAL_INTERFACE,
  OPTIONAL_NAME,
  OPTIONAL_PROXY,
  ORIGINS,
  optionalCountOption,
  PORT,
  RATE,
  SWITCH,
  TRACKERS,
  WEB_ORIGINS,
} from '@skep/runtime/options/values.ts'
import { CONTROL_PORT } from '@skep/wire/agent/control-socket.ts'
import { parseNetwork } from '@skep/wire/net/network.ts'

/** The value of each option. `OPTIONS` gives its type and meaning. */
export type AgentConfig = ConfigOf<typeof OPTIONS>

const OPTION_GROUP_TITLES = {
  agent: 'General and storage',
  peers: 'Peers',
  control: 'Control port, probes and logging',
} as const

const OPTIONS = {
  name: {
    flag: 'name',
    group: 'agent',
    type: OPTIONAL_NAME,
    default: null,
    description: 'Display name of the agent, sent to peers and to the HTTP trackers of --tracker.',
  },
  dataDir: {
    flag: 'data-dir',
    group: 'agent',
    type: FOLDER,
    default: './skep-data/agent',
    description: 'Directory for the torrent list, resume data and control token.',
  },
  downloadDir: {
    flag: 'download-dir',
    group: 'agent',
    type: FOLDER,
    default: './downloads',
    description: 'Default directory for downloaded files.',
  },
  incompleteDir: {
    flag: 'incomplete-dir',
    group: 'agent',
    type: OPTIONAL_FOLDER,
    default: null,
    description: 'Directory that holds new downloads until they are complete.',
  },
  // The hooks may contain a secret, so they must not be logged.
  onComplete: {
    flag: 'on-complete',
    group: 'agent',
    type: OPTIONAL_HOOK,
    default: null,
    description:
      'Hook for each finished download: a command, run without a shell and with SKEP_TORRENT_* variables, or a URL that gets a JSON POST.',
  },
  onError: {
    flag: 'on-error',
    group: 'agent',
    type: OPTIONAL_HOOK,
    default: null,
    description: 'Hook for each torrent that fails or has a disk error, in the form of --on-complete.',
  },
  watchDir: {
    flag: 'watch-dir',
    group: 'agent',
    type: OPTIONAL_FOLDER,
    default: null,
    description: 'Directory to watch for .torrent and .magnet files to add.',
  },
  publishDir: {
    flag: 'publish-dir',
    group: 'agent',
    type: OPTIONAL_FOLDER,
    default: null,
    description: 'Directory whose entries are published and seeded once they stop changing.',
  },
  datasetDir: {
    flag: 'dataset-dir',
    group: 'agent',
    type: OPTIONAL_FOLDER,
    default: null,
    description: 'Directory for the files of Kubernetes Torrent resources, which the operator manages.',
  },
  datasetReservePercent: {
    flag: 'dataset-reserve',
    group: 'agent',
    type: countOption('percent', 0, 99),
    default: 0,
    description: 'Share of the file system of --dataset-dir that Torrent resources leave free, in percent.',
  },
  internalOrigins: {
    flag: 'internal-origins',
    group: 'agent',
    type: listOption(
      'origin,...',
      'origins such as minio.storage.svc, 10.0.0.7:9000 or 10.0.0.0/24',
      0,
      (text) =>
        text.includes('/') ? parseNetwork(text) !== null : /^([\w.-]+|\[[\da-f:]+\])(:\d{1,5})?$/i.test(text),
    ),
    default: [],
    description:
      'Hosts and networks from which Torrent resources may fetch although their addresses are not public.',
  },
  shareDirs: {
    flag: 'share-dir',
    group: 'agent',
    type: FOLDERS,
    default: [],
    description:
      'Additional directories that publish, move and add --folder may use, besides --download-dir.',
  },
  recheck: {
    flag: 'recheck',
    group: 'agent',
    type: choiceOption('changed', 'all'),
    default: 'changed',
    description:
      'Data to read back and hash before a file is reported complete: pieces not yet hashed in this run, or all.',
  },
  allocation: {
    flag: 'allocation',
    group: 'agent',
    type: choiceOption('sparse', 'full'),
    default: 'sparse',
    description:
      'Disk allocation mode. full (Linux) preallocates each file at its first piece, which reduces fragmentation and detects a full disk early.',
  },
  listenHost: {
    flag: 'listen-host',
    group: 'peers',
    type: ADDRESS,
    default: '::',
    description: 'Listen address for peers; :: means all IPv4 and IPv6 addresses.',
  },
  listenPort: {
    flag: 'listen-port',
    group: 'peers',
    type: PORT,
    default: 6881,
    description: 'Port for peers (TCP) and the DHT (UDP). If the default is in use, a free port is chosen.',
  },
  portMapping: {
    flag: 'port-mapping',
    group: 'peers',
    type: SWITCH,
    default: true,
    defaultText: 'on, but off with --bind-interface or --proxy',
    description: 'Ask the router to forward the listen port (PCP, NAT-PMP or UPnP).',
  },
  bindInterface: {
    flag: 'bind-interface',
    group: 'peers',
    type: OPTIONAL_INTERFACE,
    default: null,
    description:
      'Network interface, such as that of a VPN, for all traffic except the control and health ports (Linux). Traffic stops while it is down.',
  },
  dnsServers: {
    flag: 'dns-server',
    group: 'peers',
    type: OPTIONAL_ADDRESSES,
    default: [],
    defaultText: 'the servers in /etc/resolv.conf',
    description: 'DNS servers to query through --bind-interface.',
  },
  // The URL may contain a password, so it must not be logged.
  proxy: {
    flag: 'proxy',
    group: 'peers',
    type: OPTIONAL_PROXY,
    default: null,
    description:
      'SOCKS5 proxy for all outgoing traffic and DNS: socks5://[user:password@]host:port. Turns off incoming connections, uTP and local discovery.',
  },
  blocklist: {
    flag: 'blocklist',
    group: 'peers',
    type: OPTIONAL_FILE,
    default: null,
    description:
      'IP ranges that the agent does not talk to, in CIDR or P2P format, optionally compressed with gzip.',
  },
  maxDown: {
    flag: 'max-down',
    group: 'peers',
    type: RATE,
    default: null,
    description: 'Total download limit in bytes per second. A limit set at runtime overrides it.',
  },
  maxUp: {
    flag: 'max-up',
    group: 'peers',
    type: RATE,
    default: null,
    description: 'Total upload limit in bytes per second. A limit set at runtime overrides it.',
  },
  maxConnections: {
    flag: 'max-connections',
    group: 'peers',
    type: countOption('number', 10, 20_000),
    default: 1000,
    description: 'Maximum number of peer connections; 10% are reserved for outgoing connections.',
  },
  maxTorrentConnections: {
    flag: 'max-torrent-connections',
    group: 'peers',
    type: countOption('number', 2, 20_000),
    default: 200,
    description: 'Maximum number of peer connections per torrent.',
  },
  uploadSlots: {
    flag: 'upload-slots',
    group: 'peers',
    type: countOption('number', 2, 1000),
    default: 8,
    description: 'Number of unchoked peers per torrent, including one optimistic unchoke.',
  },
  encryption: {
    flag: 'encryption',
    group: 'peers',
    type: choiceOption('allow', 'prefer', 'require'),
    default: 'allow',
    description:
      'Protocol encryption (MSE): accept it, prefer it, or require it. It does not authenticate peers.',
  },
  utp: {
    flag: 'utp',
    group: 'peers',
    type: SWITCH,
    default: true,
    description:
      'uTP (BEP 29) and hole punching (BEP 55) on the UDP listen port. uTP uploads yield to other traffic. With off, peers use TCP only.',
  },
  trackers: {
    flag: 'tracker',
    group: 'peers',
    type: TRACKERS,
    default: [],
    description: 'Additional trackers for all torrents except private ones.',
  },
  clientKeyFile: {
    flag: 'client-key-file',
    group: 'peers',
    type: OPTIONAL_FILE,
    default: null,
    description:
      'Client key (from skep ctl keys add) that signs announces to the trackers of --tracker, add --tracker and private torrents.',
  },
  ca: {
    flag: 'ca',
    group: 'peers',
    type: OPTIONAL_FILE,
    default: null,
    description: 'Additional CA certificates (PEM) to trust for HTTPS trackers and web seeds.',
  },
  dht: {
    flag: 'dht',
    group: 'peers',
    type: choiceOption('off', 'on', 'fallback'),
    default: 'fallback',
    description:
      'DHT mode (BEP 5); fallback uses the DHT only while trackers fail or return no peers. Never used for private torrents.',
  },
  dhtBootstrap: {
    flag: 'dht-bootstrap',
    group: 'peers',
    type: HOST_PORTS,
    default: [],
    defaultText: 'public bootstrap nodes',
    description: 'DHT bootstrap nodes.',
  },
  dhtReadOnly: {
    flag: 'dht-read-only',
    group: 'peers',
    type: SWITCH,
    default: false,
    description: 'Query the DHT without responding to queries (BEP 43), for unreachable or metered hosts.',
  },
  lsd: {
    flag: 'lsd',
    group: 'peers',
    type: SWITCH,
    default: true,
    description:
      'Local Service Discovery (BEP 14), and tracker discovery (skep multicast) for torrents without trackers. Never used for private torrents.',
  },
  controlHost: {
    flag: 'control-host',
    group: 'control',
    type: HOST,
    default: '127.0.0.1',
    description:
      'Listen address of the control port. Outside loopback, set --tls-cert, or the token is sent in plaintext.',
  },
  controlPort: {
    flag: 'control-port',
    group: 'control',
    type: PORT,
    default: CONTROL_PORT,
    description:
      'TCP port for the web UI, commands, media and /metrics. If the default is in use, a free port is chosen.',
  },
  controlNames: {
    flag: 'control-names',
    group: 'control',
    type: HOST_NAMES,
    default: [],
    description:
      'Additional host names that the control port accepts, such as that of a Service or proxy. Its IP addresses, --control-host and localhost are always accepted.',
  },
  controlOrigins: {
    flag: 'control-origins',
    group: 'control',
    type: WEB_ORIGINS,
    default: [],
    description:
      'Origins of other web UIs that may pair with this agent and control it, such as https://nas.example:5550.',
  },
  controlTokenFile: {
    flag: 'control-token-file',
    group: 'control',
    type: OPTIONAL_FILE,
    default: null,
    defaultText: 'a generated token',
    description: 'File with the token of the control port. Agents that exchange datasets must share it.',
  },
  qbittorrentApi: {
    flag: 'qbittorrent-api',
    group: 'control',
    type: SWITCH,
    default: false,
    description:
      "Serve qBittorrent's Web API on the control port, for tools such as Sonarr and autobrr. The password is the agent's token or a device's token.",
  },
  tlsCert: {
    flag: 'tls-cert',
    group: 'control',
    type: OPTIONAL_FILE,
    default: null,
    description:
      'TLS certificate (PEM) of the control port, reloaded when it changes. Remote clients must then use https:// and wss://.',
  },
  tlsKey: {
    flag: 'tls-key',
    group: 'control',
    type: OPTIONAL_FILE,
    default: null,
    description: 'Private key (PEM) for --tls-cert.',
  },
  pushServices: {
    flag: 'push-services',
    group: 'control',
    type: ORIGINS,
    default: [],
    description: 'Web Push services that may be on a private network. Other private addresses are rejected.',
  },
  pushContact: {
    flag: 'push-contact',
    group: 'control',
    type: CONTACT,
    default: 'mailto:agent@skep.invalid',
    description: 'Contact address sent to Web Push services. Some services require a real one.',
  },
  healthHost: {
    flag: 'health-host',
    group: 'control',
    type: HOST,
    default: '127.0.0.1',
    description: 'Listen address of --health-port.',
  },
  healthPort: {
    flag: 'health-port',
    group: 'control',
    type: optionalCountOption('port', 1, 65_535),
    default: null,
    description: 'Separate TCP port that serves only /livez, /readyz and /metrics.',
  },
  logLevel: {
    flag: 'log-level',
    group: 'control',
    type: choiceOption('trace', 'debug', 'info', 'warn', 'error', 'fatal'),
    default: 'info',
    description: 'Minimum log level. No level logs individual peers or requests.',
  },
  logFormat: {
    flag: 'log-format',
    group: 'control',
    type: choiceOption('auto', 'json', 'pretty'),
    default: 'auto',
    description: 'Log format; auto means pretty on a terminal and json otherwise.',
  },
} as const satisfies Options

export const AGENT_OPTION_TABLE: OptionTable<AgentConfig> = {
  options: OPTIONS,
  groups: OPTION_GROUP_TITLES,
  common: [
    'name',
    'dataDir',
    'downloadDir',
    'watchDir',
    'publishDir',
    'shareDirs',
    'listenPort',
    'portMapping',
    'maxDown',
    'maxUp',
    'trackers',
    'dht',
    'controlHost',
    'controlPort',
    'tlsCert',
    'tlsKey',
    'qbittorrentApi',
  ],
  prefix: 'SKEP_AGENT',
  otherVariables: [
    'SKEP_AGENT_CONFIG',
    'SKEP_AGENT_BESIDE',
    'SKEP_AGENT_SERVICE',
    'SKEP_AGENT_TOKEN',
    'SKEP_AGENT_CLUSTER',
    'SKEP_AGENT_CLUSTER_TOKEN_FILE',
    'SKEP_AGENT_BESIDE_KEY_FILE',
  ],
  section: 'agent',
  programs: 'skep agent',
  derive: (config, isDefault) =>
    isDefault('portMapping') && (config.bindInterface !== null || config.proxy !== null)
      ? { ...config, portMapping: false }
      : config,
  validate: ({ tlsCert, tlsKey, dnsServers, bindInterface }) => {
    if (dnsServers.length > 0 && bindInterface === null) return '--dns-server needs --bind-interface'
    return (tlsCert === null) === (tlsKey === null) ? null : '--tls-cert and --tls-key must be set together'
  },
}

/**
 * Returns the announce URLs of the tracker that `skep start` runs alongside this agent. They are passed in an
 * environment variable, which leaves `--tracker` to the user.
 */
export function colocatedAnnounceUrls({ SKEP_AGENT_BESIDE = '' }: NodeJS.ProcessEnv): readonly string[] {
  return SKEP_AGENT_BESIDE === '' ? [] : SKEP_AGENT_BESIDE.split(',')
}

/**
 * Returns the Connect API URL of the tracker that `skep start` runs alongside this agent, such as
 * `http://127.0.0.1:8168`.
 */
export function colocatedTrackerApiUrls({ SKEP_AGENT_SERVICE = '' }: NodeJS.ProcessEnv): readonly string[] {
  return SKEP_AGENT_SERVICE === '' ? [] : [SKEP_AGENT_SERVICE]
}

/**
 * Returns the HTTP origins of the tracker replicas that `skep start` runs alongside this agent and the token
 * file for the web UI, or null if they are not set.
 */
export function colocatedClusterFromEnv({
  SKEP_AGENT_CLUSTER: origins = '',
  SKEP_AGENT_CLUSTER_TOKEN_FILE: tokenFile = '',
}: NodeJS.ProcessEnv): { readonly origins: readonly string[]; readonly tokenFile: string } | null {
  return origins === '' || tokenFile === '' ? null : { origins: origins.split(','), tokenFile }
}

/** All flag names, for shell completion. */
export const AGENT_FLAG_NAMES = optionKeys(AGENT_OPTION_TABLE).map((key) => `--${OPTIONS[key].flag}`)
