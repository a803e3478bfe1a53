// Types of a replica's configuration. The options and their descriptions are in options.ts.

import type { Option } from '@skep/runtime/options/options.ts'
import type { NamedMemberAddress } from '@skep/runtime/options/values.ts'

/** A replica's effective configuration, after merging all sources. */
export type TrackerConfig = {
  readonly name: string
  readonly id: number | null
  readonly hosts: readonly string[]
  readonly udpPort: number
  readonly httpPort: number
  readonly proxiedUdpHost: string
  readonly proxiedUdpPort: number
  readonly healthPort: number
  readonly statsPort: 'http' | 'health'
  readonly publicUrls: readonly string[]
  readonly controlHost: string
  readonly controlPort: number
  readonly controlNames: readonly string[]
  readonly replicaPort: number
  readonly replicaHost: string
  readonly replicaAddress: string | null
  readonly initialMembers: readonly NamedMemberAddress[]
  readonly join: readonly string[]
  readonly peersFile: string | null
  readonly shard: number
  readonly shardJoin: readonly string[]
  readonly learner: boolean
  readonly maxVoters: number
  readonly preferHighest: boolean
  readonly keepaliveMs: number
  readonly consistency: 'committed' | 'relaxed'
  readonly allowFaults: boolean
  readonly dataDir: string
  readonly networkKeyFile: string | null
  readonly snapshotLogBytes: number
  readonly restoreFrom: string | null
  readonly backupDir: string | null
  readonly backupIntervalMs: number
  readonly maxBackupFiles: number
  readonly backupCredentials: boolean
  readonly memoryBytes: number
  readonly peerDetails: boolean
  readonly intervalSeconds: number
  readonly intervalMaxSeconds: number
  readonly allowPrivate: 'auto' | 'on' | 'off'
  readonly publish: 'anyone' | 'token' | 'nobody'
  readonly passkeys: 'off' | 'optional' | 'required'
  readonly allowListFile: string | null
  readonly denyListFile: string | null
  readonly denyNetworksFile: string | null
  readonly floodThreshold: number
  readonly udpWorkerCount: number
  readonly udpMaxResponseBytes: number
  readonly raiseClusterVersionAfterMs: number
  readonly intervalMinSeconds: number
  readonly trustedProxies: readonly string[]
  readonly fullScrape: boolean
  readonly maxHttpConnections: number
  readonly tls: 'required' | 'optional' | 'off'
  readonly tlsCertFile: string | null
  readonly tlsKeyFile: string | null
  readonly hsts: boolean
  readonly logLevel: 'trace' | 'debug' | 'info' | 'warn' | 'error' | 'fatal'
  readonly logFormat: 'auto' | 'json' | 'pretty'
}

export type ConfigKey = keyof TrackerConfig

export type OptionDefinitions<K extends ConfigKey> = { readonly [Key in K]: Option<TrackerConfig[Key]> }
