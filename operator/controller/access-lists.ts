// Reads and writes a cluster's access lists and settings through a replica's control API. A list is replaced
// atomically, and only if its revision has not changed.

import {
  AccessList,
  AccessOperation,
  AllowPrivateIps,
  PasskeyMode,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { MemberAddress } from '../api/clients.ts'
import type { TorrentPolicy, TrackerClusterSpec } from '../api/types.ts'
import type { ControlClients } from './members.ts'

/** `Networks` is the list of denied client networks. The other lists hold torrents. */
type AccessListName = TorrentPolicy['spec']['list'] | 'Networks'
export type ObservedAccessList = {
  readonly active: boolean
  readonly revision: number
  /**
   * Sorted entries of 40 hexadecimal digits: info hashes, or networks in the encoding of wire/net/network.ts.
   */
  readonly hashes: readonly string[]
}

export type AccessLists = {
  read(at: MemberAddress, list: AccessListName): Promise<ObservedAccessList>
  /** Replaces the list and returns its new revision. Rejects if the current revision is not `revision`. */
  replace(
    at: MemberAddress,
    list: AccessListName,
    hashes: readonly string[],
    revision: number,
  ): Promise<number>
  disable(at: MemberAddress, list: AccessListName): Promise<void>
  settings(at: MemberAddress): Promise<Partial<ManagedSettings>>
  setSettings(at: MemberAddress, desired: Partial<ManagedSettings>): Promise<void>
}

/** Cluster-wide settings that are also fields of the spec. */
export type ManagedSettings = Required<Pick<TrackerClusterSpec, 'allowPrivate' | 'passkeys'>>

const ACCESS_LIST_VALUES = {
  Allow: AccessList.ALLOW,
  Deny: AccessList.DENY,
  Networks: AccessList.NETWORKS,
} as const
const ALLOW_PRIVATE_VALUES = {
  auto: AllowPrivateIps.AUTO,
  on: AllowPrivateIps.ON,
  off: AllowPrivateIps.OFF,
} as const
const PASSKEY_MODES = {
  off: PasskeyMode.OFF,
  optional: PasskeyMode.OPTIONAL,
  required: PasskeyMode.REQUIRED,
} as const
const CALL_TIMEOUT_MS = 10_000

export const liveAccessLists = (clients: ControlClients): AccessLists => {
  const timeoutMs = CALL_TIMEOUT_MS
  return {
    async read(at, list) {
      const { active, revision, entries } = await clients(at).getAccess(
        { list: ACCESS_LIST_VALUES[list] },
        { timeoutMs },
      )
      return { active, revision, hashes: entries.map((h) => Buffer.from(h).toString('hex')).sort() }
    },
    async replace(at, list, hashes, expectedRevision) {
      const done = await clients(at).changeAccess(
        {
          list: ACCESS_LIST_VALUES[list],
          operation: AccessOperation.REPLACE,
          entries: hashes.map((h) => new Uint8Array(Buffer.from(h, 'hex'))),
          expectedRevision,
        },
        { timeoutMs },
      )
      return done.revision
    },
    async disable(at, list) {
      await clients(at).changeAccess(
        { list: ACCESS_LIST_VALUES[list], operation: AccessOperation.OFF },
        { timeoutMs },
      )
    },
    async settings(at) {
      const { settings } = await clients(at).getSettings({}, { timeoutMs })
      return {
        ...enumField('allowPrivate', ALLOW_PRIVATE_VALUES, settings?.allowPrivateIps),
        ...enumField('passkeys', PASSKEY_MODES, settings?.passkeys),
      }
    },
    async setSettings(at, { allowPrivate, passkeys }) {
      await clients(at).changeSettings(
        {
          ...(allowPrivate === undefined ? {} : { allowPrivateIps: ALLOW_PRIVATE_VALUES[allowPrivate] }),
          ...(passkeys === undefined ? {} : { passkeys: PASSKEY_MODES[passkeys] }),
        },
        { timeoutMs },
      )
    },
  }
}

/**
 * Looks up the name of the protobuf enum `value` in `names` and returns `{ [key]: name }`. Returns an empty
 * object if the value is unknown or missing, as it is from an older replica.
 */
const enumField = <K extends string>(
  key: K,
  names: Readonly<Record<string, number>>,
  value: number | undefined,
): Partial<Record<K, never>> => {
  const name = Object.keys(names).find((n) => names[n] === value)
  return name === undefined ? {} : ({ [key]: name } as Partial<Record<K, never>>)
}
