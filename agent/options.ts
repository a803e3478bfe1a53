// Options of `skep agent`, in one table: help, variables, the section `agent:` of a file, --print-config and
// completion are made from it. Refuses: what can be told to a running agent only (wire/control.ts).

import { keysOf, type Option, type OptionTable } from '@skep/cli/options.ts'
import {
  ADDRESS,
  CONTACT,
  choice,
  count,
  FOLDER,
  FOLDERS,
  HOST,
  HOST_NAMES,
  OPTIONAL_FILE,
  OPTIONAL_FOLDER,
  OPTIONAL_NAME,
  ORIGINS,
  optionalCount,
  PLACES,
  PORT,
  RATE,
  RELAYS,
  SWITCH,
  TRACKERS,
} from '@skep/cli/values.ts'
import { CONTROL_PORT } from '@skep/wire/control-socket.ts'
import type { Encryption } from './net/switchboard.ts'

export type AgentConfig = {
  /** Null: none, and peers are told none. */
  readonly name: string | null
  readonly dataDir: string
  readonly downloadDir: string
  readonly watchDir: string | null
  readonly publishDir: string | null
  readonly shareDirs: readonly string[]
  readonly recheck: 'changed' | 'all'
  readonly allocation: 'sparse' | 'full'
  readonly listenHost: string
  readonly listenPort: number
  readonly controlHost: string
  readonly controlPort: number
  readonly controlNames: readonly string[]
  /** Paths of PEM files; both or none. */
  readonly tlsCert: string | null
  readonly tlsKey: string | null
  /** URLs of trackers. */
  readonly relays: readonly string[]
  /** URLs. */
  readonly pushServices: readonly string[]
  /** `mailto:` or `https:`. */
  readonly pushContact: string
  readonly healthHost: string
  readonly healthPort: number | null
  readonly maxConnections: number
  readonly maxTorrentConnections: number
  readonly uploadSlots: number
  readonly encryption: Encryption
  readonly trackers: readonly string[]
  readonly clientKeyFile: string | null
  /** Path of a PEM file. */
  readonly ca: string | null
  readonly dht: 'off' | 'on' | 'fallback'
  /** Empty: the well-known ones. */
  readonly dhtBootstrap: readonly string[]
  readonly dhtReadOnly: boolean
  readonly lsd: boolean
  /** Bytes a second; null: no limit. */
  readonly maxDown: number | null
  readonly maxUp: number | null
  readonly logLevel: 'trace' | 'debug' | 'info' | 'warn' | 'error' | 'fatal'
  readonly logFormat: 'auto' | 'json' | 'pretty'
}

const GROUPS = {
  agent: 'The agent and its folders',
  peers: 'Peers',
  control: 'Control, probes and log',
} as const

const OPTIONS: { readonly [K in keyof AgentConfig]: Option<AgentConfig[K]> } = {
  name: {
    flag: 'name',
    group: 'agent',
    type: OPTIONAL_NAME,
    default: null,
    sentence:
      'What it is called beside its address; every peer is told, and trackers by HTTP that --tracker names.',
  },
  dataDir: {
    flag: 'data-dir',
    group: 'agent',
    type: FOLDER,
    default: './skep-data/agent',
    sentence: 'What it remembers: torrents, what of them is there, and the token of its control port.',
  },
  downloadDir: {
    flag: 'download-dir',
    group: 'agent',
    type: FOLDER,
    default: './downloads',
    sentence: 'Where files go that nobody gave another folder.',
  },
  watchDir: {
    flag: 'watch-dir',
    group: 'agent',
    type: OPTIONAL_FOLDER,
    default: null,
    sentence: 'Adds each .torrent or .magnet file that is put there.',
  },
  publishDir: {
    flag: 'publish-dir',
    group: 'agent',
    type: OPTIONAL_FOLDER,
    default: null,
    sentence: 'Publishes and seeds each file or folder that is put there, once it has stopped changing.',
  },
  shareDirs: {
    flag: 'share-dir',
    group: 'agent',
    type: FOLDERS,
    default: [],
    sentence:
      'Further folders from which files may be published and to which they may be moved; nothing outside of them and --download-dir is touched.',
  },
  recheck: {
    flag: 'recheck',
    group: 'agent',
    type: choice('changed', 'all'),
    default: 'changed',
    sentence:
      'What of a file is read back from its disk and hashed before it is called complete: what this run has not hashed yet, or all of it.',
  },
  allocation: {
    flag: 'allocation',
    group: 'agent',
    type: choice('sparse', 'full'),
    default: 'sparse',
    sentence:
      'When a file takes its room on the disk: piece by piece, or all of it with its first piece (Linux), so that it lies in few extents and a disk that is too small shows at once.',
  },
  listenHost: {
    flag: 'listen-host',
    group: 'peers',
    type: ADDRESS,
    default: '::',
    sentence: 'Address on which peers are let in; :: is every one, of IPv4, too.',
  },
  listenPort: {
    flag: 'listen-port',
    group: 'peers',
    type: PORT,
    default: 6881,
    sentence: 'Port for peers, TCP, and UDP for the DHT; another one if it is taken and nobody gave it.',
  },
  maxDown: {
    flag: 'max-down',
    group: 'peers',
    type: RATE,
    default: null,
    sentence: 'Bytes a second from all peers; what is set while it runs wins from then on.',
  },
  maxUp: {
    flag: 'max-up',
    group: 'peers',
    type: RATE,
    default: null,
    sentence: 'The same to all peers.',
  },
  maxConnections: {
    flag: 'max-connections',
    group: 'peers',
    type: count('number', 10, 20_000),
    default: 1000,
    sentence: 'Connections of all torrents together; a tenth is kept for peers that it calls itself.',
  },
  maxTorrentConnections: {
    flag: 'max-torrent-connections',
    group: 'peers',
    type: count('number', 2, 20_000),
    default: 200,
    sentence: 'Connections of each torrent.',
  },
  uploadSlots: {
    flag: 'upload-slots',
    group: 'peers',
    type: count('number', 2, 1000),
    default: 8,
    sentence: 'Peers of each torrent that are served at once; one place is for somebody new.',
  },
  encryption: {
    flag: 'encryption',
    group: 'peers',
    type: choice('allow', 'prefer', 'require'),
    default: 'allow',
    sentence:
      'Hides what is spoken with peers from who looks for BitTorrent on the way (MSE): where they ask for it, wherever they can, or with all; it proves nobody.',
  },
  trackers: {
    flag: 'tracker',
    group: 'peers',
    type: TRACKERS,
    default: [],
    sentence: 'Trackers that every torrent is announced to beside its own, but for private ones.',
  },
  clientKeyFile: {
    flag: 'client-key-file',
    group: 'peers',
    type: OPTIONAL_FILE,
    default: null,
    sentence:
      'Client key of a private tracker (skep ctl keys add): announces to it are signed, to trackers that --tracker or add --tracker names, and to those of private torrents.',
  },
  ca: {
    flag: 'ca',
    group: 'peers',
    type: OPTIONAL_FILE,
    default: null,
    sentence:
      'Authorities whose certificates are believed beside the well-known ones, of trackers and web seeds by HTTPS; PEM.',
  },
  dht: {
    flag: 'dht',
    group: 'peers',
    type: choice('off', 'on', 'fallback'),
    default: 'fallback',
    sentence:
      'Peers without a tracker (BEP 5): off, always on, or as a fallback while trackers fail; never for private torrents.',
  },
  dhtBootstrap: {
    flag: 'dht-bootstrap',
    group: 'peers',
    type: PLACES,
    default: [],
    defaultText: 'the well-known ones',
    sentence: 'Nodes by which the first way into the DHT is found.',
  },
  dhtReadOnly: {
    flag: 'dht-read-only',
    group: 'peers',
    type: SWITCH,
    default: false,
    sentence:
      'Ask the DHT and answer nobody there (BEP 43): for a machine that others cannot reach, or whose traffic is dear.',
  },
  lsd: {
    flag: 'lsd',
    group: 'peers',
    type: SWITCH,
    default: true,
    sentence:
      'Tell the local network of torrents, and hear of them (BEP 14); ask it for a tracker where a torrent has none (skep multicast); never for private ones.',
  },
  controlHost: {
    flag: 'control-host',
    group: 'control',
    type: HOST,
    default: '127.0.0.1',
    sentence:
      'Address of the control port; anything but loopback sends its token in the clear without --tls-cert.',
  },
  controlPort: {
    flag: 'control-port',
    group: 'control',
    type: PORT,
    default: CONTROL_PORT,
    sentence:
      'TCP port of commands by WebSocket, of media and of /metrics; another one if it is taken and nobody gave it.',
  },
  controlNames: {
    flag: 'control-names',
    group: 'control',
    type: HOST_NAMES,
    default: [],
    sentence:
      'Names under which the control port may be asked, such as that of a Service or of a proxy; its addresses, --control-host and localhost always are.',
  },
  tlsCert: {
    flag: 'tls-cert',
    group: 'control',
    type: OPTIONAL_FILE,
    default: null,
    sentence:
      'Certificate of the control port, PEM; it is followed where it changes. Other machines have to ask by https:// and wss:// then.',
  },
  tlsKey: {
    flag: 'tls-key',
    group: 'control',
    type: OPTIONAL_FILE,
    default: null,
    sentence: 'Its private key, PEM.',
  },
  relays: {
    flag: 'relay',
    group: 'control',
    type: RELAYS,
    default: [],
    sentence:
      'Tracker cluster through which paired devices reach this agent from anywhere: its HTTP port, or a personal announce URL there; with several replicas named, the next is dialled when one is gone.',
  },
  pushServices: {
    flag: 'push-services',
    group: 'control',
    type: ORIGINS,
    default: [],
    sentence:
      'Push services of your own that may lie on a private network; browsers name theirs, and notifications go to no other private address.',
  },
  pushContact: {
    flag: 'push-contact',
    group: 'control',
    type: CONTACT,
    default: 'mailto:agent@skep.invalid',
    sentence:
      'Where a push service finds whoever runs this agent, if its notifications make trouble; some take none without an address that exists.',
  },
  healthHost: {
    flag: 'health-host',
    group: 'control',
    type: HOST,
    default: '127.0.0.1',
    sentence: 'Address of --health-port.',
  },
  healthPort: {
    flag: 'health-port',
    group: 'control',
    type: optionalCount('port', 1, 65_535),
    default: null,
    sentence: 'TCP port of /livez, /readyz and /metrics alone, for who may not reach the control port.',
  },
  logLevel: {
    flag: 'log-level',
    group: 'control',
    type: choice('trace', 'debug', 'info', 'warn', 'error', 'fatal'),
    default: 'info',
    sentence: 'Least serious line that is logged; nothing is logged for each peer or request.',
  },
  logFormat: {
    flag: 'log-format',
    group: 'control',
    type: choice('auto', 'json', 'pretty'),
    default: 'auto',
    sentence: 'JSON lines or lines for people; auto is pretty on a terminal.',
  },
}

export const TABLE: OptionTable<AgentConfig> = {
  options: OPTIONS,
  groups: GROUPS,
  prefix: 'SKEP_AGENT',
  otherVariables: [
    ...['SKEP_AGENT_CONFIG', 'SKEP_AGENT_BESIDE', 'SKEP_AGENT_SERVICE', 'SKEP_AGENT_TOKEN'],
    ...['SKEP_AGENT_CLUSTER', 'SKEP_AGENT_CLUSTER_TOKEN_FILE', 'SKEP_AGENT_BESIDE_KEY_FILE'],
  ],
  section: 'agent',
  programs: 'skep agent',
  derive: (config) => config,
  fault: ({ tlsCert, tlsKey }) =>
    (tlsCert === null) === (tlsKey === null) ? null : '--tls-cert and --tls-key belong together',
}

/**
 * Announce URLs of the tracker beside which `skep start` runs this agent: it says so by a variable, so that
 * `--tracker` stays the user's.
 */
export const trackersBeside = ({ SKEP_AGENT_BESIDE = '' }: NodeJS.ProcessEnv): readonly string[] =>
  SKEP_AGENT_BESIDE === '' ? [] : SKEP_AGENT_BESIDE.split(',')

/** Typed services of that tracker, likewise: `http://127.0.0.1:8168`. */
export const servicesBeside = ({ SKEP_AGENT_SERVICE = '' }: NodeJS.ProcessEnv): readonly string[] =>
  SKEP_AGENT_SERVICE === '' ? [] : [SKEP_AGENT_SERVICE]

/**
 * A client key of that tracker, which asks for none yet: it is for the trackers that the agent was given, and
 * nobody else's. Null: there is none.
 */
export const keyFileBeside = ({ SKEP_AGENT_BESIDE_KEY_FILE: path }: NodeJS.ProcessEnv): string | null =>
  path || null

/** HTTP ports of that tracker's replicas, and the file with the token for its pages; null: there is none. */
export const clusterBeside = ({
  SKEP_AGENT_CLUSTER: origins = '',
  SKEP_AGENT_CLUSTER_TOKEN_FILE: tokenFile = '',
}: NodeJS.ProcessEnv): { readonly origins: readonly string[]; readonly tokenFile: string } | null =>
  origins === '' || tokenFile === '' ? null : { origins: origins.split(','), tokenFile }

/** For completion. */
export const AGENT_FLAGS = keysOf(TABLE).map((key) => `--${OPTIONS[key].flag}`)
