// The replication and storage options. options.ts merges them into the full table.

import {
  bytes,
  choice,
  count,
  FOLDER,
  HOST,
  MEMBERS,
  milliseconds,
  millisecondsOrNever,
  OPTIONAL_FILE,
  OPTIONAL_FOLDER,
  OPTIONAL_PLACE,
  PLACES,
  PORT,
  SWITCH,
} from '@skep/cli/values.ts'
import type { Options } from './shape.ts'

const DAY_MS = 86_400_000
const MIB = 1024 * 1024
const GIB = 1024 * MIB

export const REPLICA_OPTIONS: Options<
  | 'initialMembers'
  | 'join'
  | 'peersFile'
  | 'replicaPort'
  | 'replicaHost'
  | 'replicaAddress'
  | 'replicaTlsCert'
  | 'replicaTlsKey'
  | 'replicaTlsCa'
  | 'replicaTls'
  | 'replicaTlsPort'
  | 'learner'
  | 'maxVoters'
  | 'raiseLevelAfterMs'
  | 'preferHighest'
  | 'keepaliveMs'
  | 'missed'
  | 'consistency'
  | 'allowFaults'
  | 'dataDir'
  | 'networkKeyFile'
  | 'logStore'
  | 'fsync'
  | 'lingerMs'
  | 'snapshotLogBytes'
  | 'purgeOnStop'
  | 'load'
  | 'saveTo'
  | 'saveEveryMs'
  | 'saveKeep'
  | 'saveDropAfterMs'
> = {
  initialMembers: {
    flag: 'initial-members',
    group: 'replicas',
    type: MEMBERS,
    default: [],
    sentence:
      'The replicas that form a new cluster, this one included: the same on each. The cluster is born once all are there.',
  },
  join: {
    flag: 'join',
    group: 'replicas',
    type: PLACES,
    default: [],
    sentence: 'Replicas of a running cluster, which this one joins: it learns first, and votes when it can.',
  },
  peersFile: {
    flag: 'peers-file',
    group: 'replicas',
    type: OPTIONAL_FILE,
    default: null,
    sentence:
      'Watched JSON file of addresses, ["host:port", ...], at which other replicas may be: they introduce this one to the rest. ' +
      'As --join for one that is in no cluster; later it helps to find members that have moved.',
  },
  replicaPort: {
    flag: 'replica-port',
    group: 'replicas',
    type: PORT,
    default: 5560,
    sentence:
      'TCP port for the other replicas; not opened without --initial-members, --join or --peers-file.',
  },
  replicaHost: {
    flag: 'replica-host',
    group: 'replicas',
    type: HOST,
    default: '0.0.0.0',
    sentence: 'Address on which the other replicas are listened for; all they say is encrypted.',
  },
  replicaAddress: {
    flag: 'replica-address',
    group: 'replicas',
    type: OPTIONAL_PLACE,
    default: null,
    defaultText: 'as --initial-members names it, or else --replica-host and --replica-port',
    sentence: 'Where the other replicas reach this one; names are looked up at each connection.',
  },
  replicaTlsCert: {
    flag: 'replica-tls-cert',
    group: 'replicas',
    type: OPTIONAL_FILE,
    default: null,
    sentence:
      "Watched PEM file of this replica's certificate for the other replicas, which names it (--name): never the one that the public sees.",
  },
  replicaTlsKey: {
    flag: 'replica-tls-key',
    group: 'replicas',
    type: OPTIONAL_FILE,
    default: null,
    sentence: 'Watched PEM file of its private key.',
  },
  replicaTlsCa: {
    flag: 'replica-tls-ca',
    group: 'replicas',
    type: OPTIONAL_FILE,
    default: null,
    sentence: 'Watched PEM file of the authorities whose certificates open a connection between replicas.',
  },
  replicaTls: {
    flag: 'replica-tls',
    group: 'replicas',
    type: choice('optional', 'required'),
    default: 'optional',
    sentence:
      'optional: the network key opens --replica-port as before, and certificates --replica-tls-port; ' +
      'required: certificates open both, and the network key neither.',
  },
  replicaTlsPort: {
    flag: 'replica-tls-port',
    group: 'replicas',
    type: PORT,
    default: 5561,
    sentence:
      'TCP port that takes nothing but certificates from other replicas; not opened without --replica-tls-cert.',
  },
  learner: {
    flag: 'learner',
    group: 'replicas',
    type: SWITCH,
    default: false,
    sentence: 'Join as a learner for good: it answers like the others, and never votes.',
  },
  maxVoters: {
    flag: 'max-voters',
    group: 'replicas',
    type: count('voters', 1, 9),
    default: 5,
    sentence: 'Replicas that have joined become voters up to this many, by odd numbers; the others learn.',
  },
  raiseLevelAfterMs: {
    flag: 'raise-level-after',
    group: 'replicas',
    type: millisecondsOrNever(0, 30 * DAY_MS),
    default: 600_000,
    sentence:
      'How long a replica runs before it agrees that the cluster works by the rules of a new version; once all have, ' +
      'an older version cannot come back. never: an upgrade can be taken back as long as one replica says so.',
  },
  preferHighest: {
    flag: 'prefer-highest',
    group: 'replicas',
    type: SWITCH,
    default: true,
    sentence: 'Leadership goes to the highest --id that has caught up; off leaves it where it is.',
  },
  keepaliveMs: {
    flag: 'keepalive',
    group: 'replicas',
    type: milliseconds(50, 60_000),
    default: 1000,
    sentence: 'Time between signs of life of the leader; the same on each replica.',
  },
  missed: {
    flag: 'missed',
    group: 'replicas',
    type: count('keepalives', 2, 100),
    default: 2,
    sentence: 'Keepalives without which a leader is taken for dead and another one is elected.',
  },
  consistency: {
    flag: 'consistency',
    group: 'replicas',
    type: choice('committed', 'relaxed'),
    default: 'committed',
    sentence:
      'When a change is answered: once a majority has it on disk, or before (what was answered may then be lost).',
  },
  allowFaults: {
    flag: 'allow-faults',
    group: 'replicas',
    type: SWITCH,
    default: false,
    sentence: 'Let skep ctl fault cut, delay or thin out what this replica says to others: for trials only.',
  },
  dataDir: {
    flag: 'data-dir',
    group: 'storage',
    type: FOLDER,
    default: './skep-data',
    sentence:
      "The replica's folder: log, snapshots and network key. The replica makes it; one process at a time.",
  },
  networkKeyFile: {
    flag: 'network-key-file',
    group: 'storage',
    type: OPTIONAL_FILE,
    default: null,
    defaultText: 'network.key in the data folder, made with mode 0600',
    sentence:
      'File of the secret that all replicas share, from which the token of the control API is derived; ' +
      'to be given with --initial-members, --join and --peers-file.',
  },
  logStore: {
    flag: 'log-store',
    group: 'storage',
    type: choice('classic-level', 'lmdb'),
    default: 'classic-level',
    sentence: 'Embedded store of the log.',
  },
  fsync: {
    flag: 'fsync',
    group: 'storage',
    type: choice('always', 'interval'),
    default: 'always',
    sentence:
      'When the log reaches the disk: before each answer, or a few times a second (a crash may lose some).',
  },
  lingerMs: {
    flag: 'linger',
    group: 'storage',
    type: milliseconds(0, 1000),
    default: 2,
    sentence:
      'How long changes gather at least before they are written together; up to four times as long where writing takes long.',
  },
  snapshotLogBytes: {
    flag: 'snapshot-log-size',
    group: 'storage',
    type: bytes(MIB, 64 * GIB),
    default: 64 * MIB,
    sentence: 'Size of the log at which a snapshot is taken and the log cut.',
  },
  purgeOnStop: {
    flag: 'purge-on-stop',
    group: 'storage',
    type: SWITCH,
    default: false,
    sentence: 'At a clean stop leave the cluster, then delete the log and the snapshots.',
  },
  load: {
    flag: 'load',
    group: 'storage',
    type: OPTIONAL_FILE,
    default: null,
    sentence:
      'A saved table with which a new cluster begins; where there is a cluster already it is left alone, with a word in the log.',
  },
  saveTo: {
    flag: 'save-to',
    group: 'storage',
    type: OPTIONAL_FOLDER,
    default: null,
    sentence: 'Folder, which must be there, into which this replica saves the table again and again.',
  },
  saveEveryMs: {
    flag: 'save-every',
    group: 'storage',
    type: milliseconds(10_000, 30 * DAY_MS),
    default: 600_000,
    sentence: 'How often --save-to saves.',
  },
  saveKeep: {
    flag: 'save-keep',
    group: 'storage',
    type: count('files', 1, 10_000),
    default: 12,
    sentence: 'Files of this replica that --save-to keeps: the newest ones.',
  },
  saveDropAfterMs: {
    flag: 'save-drop-after',
    group: 'storage',
    type: millisecondsOrNever(10_000, 3650 * DAY_MS),
    default: Number.POSITIVE_INFINITY,
    sentence:
      'Age at which they go though there are fewer; the newest one stays. never: only their number counts.',
  },
}
