// The one table of options: --help, completion, SKEP_* variables, the file, --print-config and
// docs/reference/configuration.md are all made from it. Refuses: options that nothing reads, and settings
// whose every user would choose the same.

import { availableParallelism } from 'node:os'
import {
  ADDRESS,
  ADDRESSES,
  bytes,
  CONTACT,
  choice,
  count,
  HOST,
  milliseconds,
  NAME,
  NETWORKS,
  OPTIONAL_FILE,
  OPTIONAL_INTERFACE,
  ORIGINS,
  optionalCount,
  PORT,
  SWITCH,
  seconds,
} from '@skep/cli/values.ts'
import { REPLICA_OPTIONS } from './replica-options.ts'
import type { ConfigKey, Options } from './shape.ts'

/** Section headings of the help and the manual, in display order. */
export const GROUPS = {
  addresses: 'Names and addresses',
  replicas: 'Several replicas (one replica that is alone needs none of these)',
  storage: 'Storage',
  cluster: 'The swarm table (fixed or first set at the birth of the cluster)',
  access: 'Allowed and denied torrents',
  udp: 'UDP',
  http: 'HTTP',
  tls: 'TLS, of HTTP and of the control API',
  log: 'Log',
} as const

const KIB = 1024
const MIB = 1024 * KIB
const GIB = 1024 * MIB

/** Returns the default number of UDP workers. One core is reserved for the replica and main threads. */
const defaultWorkers = (): number => Math.max(1, Math.min(8, availableParallelism() - 1))

export const OPTIONS: Options<ConfigKey> = {
  name: {
    flag: 'name',
    group: 'addresses',
    type: NAME,
    default: 'r0',
    sentence: 'Name of this replica, unique in its cluster.',
  },
  id: {
    flag: 'id',
    group: 'addresses',
    type: optionalCount('number', 1, 65_535),
    default: null,
    defaultText: 'one more than the number at the end of its name (r0 has 1), or the lowest that is free',
    sentence: 'Number by which people call this replica; refused when another member has it.',
  },
  hosts: {
    flag: 'host',
    group: 'addresses',
    type: ADDRESSES,
    default: ['0.0.0.0', '::'],
    sentence: 'Addresses on which peers are answered, by UDP and HTTP.',
  },
  udpPort: {
    flag: 'udp-port',
    group: 'addresses',
    type: PORT,
    default: 6969,
    sentence: 'UDP port of the tracker (BEP 15).',
  },
  httpPort: {
    flag: 'http-port',
    group: 'addresses',
    type: PORT,
    default: 8168,
    sentence: 'TCP port of announces and scrapes by HTTP, of /stats and /metrics.',
  },
  healthPort: {
    flag: 'health-port',
    group: 'addresses',
    type: PORT,
    default: 8167,
    sentence:
      'TCP port of probes alone (/livez, /readyz), answered whatever HTTP has to do; not opened if it is taken and nobody gave it.',
  },
  proxiedUdpHost: {
    flag: 'proxied-udp-host',
    group: 'addresses',
    type: ADDRESS,
    default: '127.0.0.1',
    sentence: 'Address of the port for proxies of UDP.',
  },
  proxiedUdpPort: {
    flag: 'proxied-udp-port',
    group: 'addresses',
    type: PORT,
    default: 5557,
    sentence:
      'UDP port for proxies and the multicast sidecar: each datagram has a PROXY v2 or SPP header; 0: none; not opened if it is taken and nobody gave it.',
  },
  controlHost: {
    flag: 'control-host',
    group: 'addresses',
    type: HOST,
    default: '127.0.0.1',
    sentence:
      'Address of the control API; away from loopback its token is sent in the clear without --tls-cert.',
  },
  controlPort: {
    flag: 'control-port',
    group: 'addresses',
    type: PORT,
    default: 8169,
    sentence: 'TCP port of the control API, which skep ctl talks to.',
  },
  ...REPLICA_OPTIONS,
  memoryBytes: {
    flag: 'memory',
    group: 'cluster',
    type: bytes(16 * MIB, 1024 * GIB),
    default: 512 * MIB,
    sentence: 'Room of the swarm table, fixed at birth; pages that are not needed are not used.',
  },
  peerDetails: {
    flag: 'peer-details',
    group: 'cluster',
    type: SWITCH,
    default: true,
    sentence: 'Keep peer_id and bytes of each peer, fixed at birth; off takes about a third of the memory.',
  },
  intervalSeconds: {
    flag: 'interval',
    group: 'cluster',
    type: seconds(10, 86_400),
    default: 1800,
    sentence: 'Time between the announces of a peer while the load allows.',
  },
  intervalMaxSeconds: {
    flag: 'interval-max',
    group: 'cluster',
    type: seconds(10, 86_400),
    default: 3600,
    sentence: 'Largest interval handed out under load; a silent peer is forgotten after twice this.',
  },
  targetAnswers: {
    flag: 'target-answers',
    group: 'cluster',
    type: count('answers/s', 1, 100_000_000),
    default: 100_000,
    sentence: 'Answers a second above which this replica begins to lengthen the interval.',
  },
  numwantDefault: {
    flag: 'numwant-default',
    group: 'cluster',
    type: count('peers', 0, 1000),
    default: 50,
    sentence: 'Peers given to a client that does not say how many it wants.',
  },
  numwantMax: {
    flag: 'numwant-max',
    group: 'cluster',
    type: count('peers', 1, 1000),
    default: 200,
    sentence: 'Most peers in one answer.',
  },
  allowPrivate: {
    flag: 'allow-private',
    group: 'cluster',
    type: { ...choice('auto', 'on', 'off'), bare: true },
    default: 'auto',
    sentence:
      'Peers with private addresses: shown to private askers only, treated like any other, or refused.',
  },
  publish: {
    flag: 'publish',
    group: 'cluster',
    type: choice('anyone', 'token', 'nobody'),
    default: 'anyone',
    sentence: 'Who may say what a torrent is (name and size), of which the first word stands.',
  },
  lsd: {
    flag: 'lsd',
    group: 'cluster',
    type: SWITCH,
    default: false,
    sentence: 'Let the multicast sidecar bring peers that clients on the LAN tell each other of (BEP 14).',
  },
  tickets: {
    flag: 'tickets',
    group: 'cluster',
    type: choice('off', 'optional', 'required'),
    default: 'off',
    sentence: 'Personal announce URLs: not looked at, counted where a client has one, or asked of everybody.',
  },
  allowList: {
    flag: 'allow-list',
    group: 'access',
    type: OPTIONAL_FILE,
    default: null,
    sentence: 'Watched file of info_hashes: only these torrents are tracked.',
  },
  denyList: {
    flag: 'deny-list',
    group: 'access',
    type: OPTIONAL_FILE,
    default: null,
    sentence: 'Watched file of info_hashes: these torrents are refused, and their peers forgotten.',
  },
  denyNetworks: {
    flag: 'deny-networks',
    group: 'access',
    type: OPTIONAL_FILE,
    default: null,
    sentence:
      'Watched file of networks, 192.0.2.0/24 or 2001:db8::/32 each: what comes from there is dropped.',
  },
  floodThreshold: {
    flag: 'flood-threshold',
    group: 'access',
    type: count('changes a second', 0, 10_000_000),
    default: 40_000,
    sentence:
      'New peers, completions and leaves a second that this replica takes from anybody. When more come, those of the addresses, networks and torrents with the most are answered, but not stored. Where datagrams queue, those of addresses that send much are served last. 0: neither.',
  },
  udpWorkers: {
    flag: 'udp-workers',
    group: 'udp',
    type: count('threads', 1, 64),
    default: defaultWorkers(),
    defaultText: 'one less than there are cores, at least 1, at most 8',
    sentence: 'Threads that answer UDP.',
  },
  udpEngine: {
    flag: 'udp-engine',
    group: 'udp',
    type: choice('auto', 'mmsg', 'dgram', 'xdp'),
    default: 'auto',
    sentence:
      "How datagrams are moved: batches through Linux's recvmmsg, Node's own sockets, or AF_XDP at --udp-interface: more answers a core, and announces go past this machine's firewall.",
  },
  udpInterface: {
    flag: 'udp-interface',
    group: 'udp',
    type: OPTIONAL_INTERFACE,
    default: null,
    sentence: 'Where --udp-engine xdp takes datagrams before the kernel looks at them.',
  },
  udpAnswerBytes: {
    flag: 'udp-answer-bytes',
    group: 'udp',
    type: bytes(512, 1472),
    default: 1200,
    sentence: 'Largest UDP answer; more peers fit in larger ones, where no path cuts them.',
  },
  udpReceiveBufferBytes: {
    flag: 'udp-receive-buffer',
    group: 'udp',
    type: bytes(64 * KIB, GIB),
    default: 16 * MIB,
    sentence: 'Receive buffer asked for each UDP socket; Linux grants at most net.core.rmem_max.',
  },
  udpGatherMicroseconds: {
    flag: 'udp-gather',
    group: 'udp',
    type: count('microseconds', 0, 5000),
    default: 200,
    sentence:
      'How long a steady stream of requests is gathered for one wake-up while a core has time; 0: never.',
  },
  idGraceSeconds: {
    flag: 'id-grace',
    group: 'udp',
    type: seconds(0, 3600),
    default: 120,
    sentence: 'How much longer than BEP 15 asks a connection ID is taken, in steps of 2m.',
  },
  parkForMs: {
    flag: 'park-for',
    group: 'udp',
    type: milliseconds(100, 60_000),
    default: 3500,
    sentence:
      'How long a request waits for its change, or for a leader; by default keepalive times missed, and 1.5s.',
  },
  intervalMinSeconds: {
    flag: 'interval-min',
    group: 'http',
    type: seconds(0, 86_400),
    default: 0,
    defaultText: '0s: it is left out, as it is by UDP',
    sentence:
      'The "min interval" of HTTP answers, at most the interval; 0 leaves it out. aria2 takes it for its period, as a seeder too: 1m would have it announce thirty times too often.',
  },
  trustedProxies: {
    flag: 'trusted-proxies',
    group: 'http',
    type: NETWORKS,
    default: [],
    sentence:
      'Networks whose X-Forwarded-For header is believed (its rightmost untrusted address is the peer), or the PROXY protocol in front of a connection, and that may send to --proxied-udp-port.',
  },
  fullScrape: {
    flag: 'full-scrape',
    group: 'http',
    type: SWITCH,
    default: false,
    sentence: 'Answer a scrape without info_hash with all torrents.',
  },
  maxHttpConnections: {
    flag: 'max-http-connections',
    group: 'http',
    type: count('connections', 1, 1_000_000),
    default: 10_000,
    sentence:
      'Most open HTTP connections: then connects are refused until some have ended. One address may have a quarter of them.',
  },
  relayAgents: {
    flag: 'relay-agents',
    group: 'http',
    type: choice('nobody', 'ticket', 'anyone'),
    default: 'ticket',
    sentence:
      'Whose agents may dial out to this replica (skep agent --relay), so that their owners reach them through it: of those who show a ticket or a client key, of anyone, or none.',
  },
  pushServices: {
    flag: 'push-services',
    group: 'http',
    type: ORIGINS,
    default: [],
    sentence:
      'Push services of your own that may lie on a private network; browsers that want to hear of dying swarms name theirs, and notifications go to no other private address.',
  },
  pushContact: {
    flag: 'push-contact',
    group: 'http',
    type: CONTACT,
    default: 'mailto:cluster@skep.invalid',
    sentence:
      'Where a push service finds whoever runs this cluster, if its notifications make trouble; some take none without an address that exists.',
  },
  tlsCert: {
    flag: 'tls-cert',
    group: 'tls',
    type: OPTIONAL_FILE,
    default: null,
    sentence:
      'Watched file with the certificate (PEM), behind it those between it and a known authority; skep ctl certs makes some for trying out.',
  },
  tlsKey: {
    flag: 'tls-key',
    group: 'tls',
    type: OPTIONAL_FILE,
    default: null,
    sentence: 'Watched file with its private key (PEM, without a passphrase).',
  },
  tls: {
    flag: 'tls',
    group: 'tls',
    type: choice('required', 'optional', 'off'),
    default: 'optional',
    defaultText: 'optional where there is a certificate, else off',
    sentence:
      'Speak TLS on the same ports: beside plain HTTP, or alone (who comes without is sent to https; the control API still takes it from this machine).',
  },
  hsts: {
    flag: 'hsts',
    group: 'tls',
    type: SWITCH,
    default: false,
    sentence: 'Tell browsers to come by https alone for half a year: hard to take back.',
  },
  logLevel: {
    flag: 'log-level',
    group: 'log',
    type: choice('trace', 'debug', 'info', 'warn', 'error', 'fatal'),
    default: 'info',
    sentence: 'Least serious line that is logged; requests never are.',
  },
  logFormat: {
    flag: 'log-format',
    group: 'log',
    type: choice('auto', 'json', 'pretty'),
    default: 'auto',
    sentence: 'JSON lines or lines for people; auto is pretty on a terminal.',
  },
}
