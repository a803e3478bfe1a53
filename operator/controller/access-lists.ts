// Reads and writes a cluster's access lists and settings through a replica's control API. A list is replaced
// atomically, and only if its revision has not changed.

import { keysOf } from '@skep/wire/objects.ts'
import { AccessList, AccessOperation } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { describeConsequences } from '@skep/wire/tracker/consequences.ts'
import { fromSettingsMessage, toSettingsMessage } from '@skep/wire/tracker/setting-messages.ts'
import type { SettingValues } from '@skep/wire/tracker/settings.ts'
import type { ControlApiAddress, KubeObject, KubernetesApi } from '../api/clients.ts'
import type { TorrentPolicy } from '../api/types.ts'
import type { ControlClientFactory } from './members.ts'

/** Name of an access list. `Allow` and `Deny` list torrents, and `Networks` lists denied IP ranges. */
type AccessListName = TorrentPolicy['spec']['list'] | 'Networks'
export type ObservedAccessList = {
  readonly isEnabled: boolean
  readonly revision: number
  /**
   * Sorted entries of 40 hexadecimal digits: info hashes, or networks in the encoding of
   * lib/wire/net/network.ts.
   */
  readonly hexEntries: readonly string[]
}

export type AccessListClient = ReturnType<typeof createAccessListClient>

const ACCESS_LIST_ENUM_BY_NAME = {
  Allow: AccessList.ALLOW,
  Deny: AccessList.DENY,
  Networks: AccessList.NETWORKS,
} as const
const CALL_OPTIONS = { timeoutMs: 10_000 }

/** Is told what a change rejects or deletes, before it is made. */
type ReportConsequences = (message: string, rejectsSwarms: boolean) => Promise<void>

/** Returns a function that records the consequences of a change as an event of `regarding`. */
export function consequenceRecorder(api: KubernetesApi, regarding: KubeObject): ReportConsequences {
  return (message, rejectsSwarms) =>
    api.recordEvent({
      regarding,
      type: rejectsSwarms ? 'Warning' : 'Normal',
      reason: rejectsSwarms ? 'RejectingPeers' : 'ReplacingList',
      message,
    })
}

export function createAccessListClient(clients: ControlClientFactory) {
  return {
    async readList(at: ControlApiAddress, list: AccessListName): Promise<ObservedAccessList> {
      const {
        active: isEnabled,
        revision,
        entries,
      } = await clients(at).getAccess({ list: ACCESS_LIST_ENUM_BY_NAME[list] }, CALL_OPTIONS)
      return { isEnabled, revision, hexEntries: entries.map((h) => h.toHex()).sort() }
    },
    /** Replaces the list and returns its new revision. Rejects unless it has the expected revision. */
    async replaceList(
      at: ControlApiAddress,
      list: AccessListName,
      hashes: readonly string[],
      expectedRevision: number,
      report?: ReportConsequences,
    ) {
      const request = {
        list: ACCESS_LIST_ENUM_BY_NAME[list],
        operation: AccessOperation.REPLACE,
        entries: hashes.map((h) => Uint8Array.fromHex(h)),
        expectedRevision,
      }
      const { preview } = await clients(at).changeAccess({ ...request, dryRun: true }, CALL_OPTIONS)
      const text = describeConsequences(
        'ChangeAccess',
        { list: `ACCESS_LIST_${list.toUpperCase()}` },
        preview,
      )
      if (text.length > 0)
        await report?.(`replacing the ${list} list. ${text.join(' ')}`, preview!.swarms > 0)
      return (await clients(at).changeAccess(request, CALL_OPTIONS)).revision
    },
    /** Deletes the entries of a list and turns it off. */
    async disableList(at: ControlApiAddress, list: AccessListName) {
      const operation = AccessOperation.CLEAR
      await clients(at).changeAccess({ list: ACCESS_LIST_ENUM_BY_NAME[list], operation }, CALL_OPTIONS)
    },
    async getSettings(at: ControlApiAddress): Promise<Partial<SettingValues>> {
      return fromSettingsMessage((await clients(at).getSettings({}, CALL_OPTIONS)).settings ?? {})
    },
    async setSettings(at: ControlApiAddress, settings: Partial<SettingValues>, report?: ReportConsequences) {
      const request = toSettingsMessage(settings)
      const { preview } = await clients(at).changeSettings({ ...request, dryRun: true }, CALL_OPTIONS)
      const text = describeConsequences('ChangeSettings', {}, preview)
      if (text.length > 0) await report?.(`changing ${keysOf(settings).join()}. ${text.join(' ')}`, true)
      await clients(at).changeSettings(request, CALL_OPTIONS)
    },
  }
}
