// Test fixture: a private site's swarm table, to which announces with passkeys are applied directly.

import { parseIPv4, parseIPv6 } from '@skep/wire/net/ip.ts'
import { addCredentialEntry } from '../credentials/credential-entry.ts'
import { findCredentialByName } from '../credentials/credentials.ts'
import { BatchWriter, batchEntry, bootstrapEntry, settingsEntry } from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import * as change from '../table/change.ts'
import { MAX_CLUSTER_VERSION } from '../table/cluster-version.ts'
import { allocateTableBuffers, type TableLimits } from '../table/layout.ts'
import { DEFAULT_SETTINGS } from '../table/settings.ts'
import { Store } from '../table/store.ts'

export const MB = 1_000_000
export const SMALL_LIMITS: TableLimits = {
  torrents: 1024,
  extensions: 256,
  pages4: 64,
  pages6: 64,
  pagesTags: 64,
  directoryWords: 4096,
  access: 16,
  details: false,
}

export type TestAnnounce = {
  /** Name of the passkey, or null for none. Default: ada. */
  readonly user?: string | null
  /** The byte that fills the info_hash. */
  readonly torrent?: number
  readonly peerId?: number
  readonly key?: number
  readonly address?: string
  readonly port?: number
  readonly event?: 'started' | 'completed' | 'stopped'
  /** Megabytes. */
  readonly down?: number
  readonly up?: number
  readonly left?: number
}

export function bootstrappedStore(limits = SMALL_LIMITS): Store {
  const store = new Store(allocateTableBuffers(limits, true))
  const keys = { clusterId: 'ab'.repeat(16), hashKey: [1, 2, 3, 4], idKey: [1, 2] } as const
  new EntryApplier(store, NO_EVENTS).apply(
    bootstrapEntry({ ...keys, limits, settings: DEFAULT_SETTINGS, clusterVersion: MAX_CLUSTER_VERSION }),
  )
  return store
}

const NO_EVENTS = { onChangesApplied() {}, onBatch() {} }
const MEMBER_ID = 7

export class TestSite {
  readonly store: Store
  readonly applier: EntryApplier

  /** Enables passkeys and adds `ada`, and `solo` with a limit of one peer, unless they exist. */
  constructor(store = bootstrappedStore()) {
    this.store = store
    this.applier = new EntryApplier(store, NO_EVENTS)
    this.applier.apply(settingsEntry({ passkeys: 'optional' }))
    const common = { createdAtSeconds: 0, proposalId: 0, initialSigningKeyBytes: new Uint8Array(64).fill(1) }
    for (const [name, maxPeers] of Object.entries({ ada: 0, solo: 1 }))
      if (findCredentialByName(store, 'passkey', name) === null)
        this.applier.apply(addCredentialEntry({ kind: 'passkey', name, maxPeers, ...common }))
  }

  /** Applies each announce in turn. Fields of `common` apply to all of them. */
  announce(common: TestAnnounce, ...announces: TestAnnounce[]): void {
    for (const announce of announces.length === 0 ? [{}] : announces) {
      const writer = new BatchWriter(4096)
      writer.beginBatch(MEMBER_ID, 1, this.applier.lastBatch(MEMBER_ID).number + 1)
      writer.addChanges(0, { words: this.changeRecordOf({ ...common, ...announce }), at: () => 0 }, 0, 1)
      this.applier.apply(batchEntry(this.store.timeMs, [writer.bytes()]))
    }
  }

  advanceSeconds(seconds: number): void {
    const end = this.store.timeMs + seconds * 1000
    while (this.store.timeMs < end) this.applier.apply(batchEntry(end, []))
  }

  /** Returns a user's totals in megabytes, and number of peers. */
  totalsOf(name = 'ada'): { down: number; up: number; peers: number } {
    const { downloadedBytes, uploadedBytes, peers } = findCredentialByName(this.store, 'passkey', name)!
    return { down: downloadedBytes / MB, up: uploadedBytes / MB, peers }
  }

  changeRecordOf(announce: TestAnnounce): Int32Array {
    const { user = 'ada', torrent = 1, peerId = 1, key = 1, address = '8.0.0.1', port = 6881 } = announce
    const { event, down = 0, up = 0, left = 1000 } = announce
    const words = new Int32Array(24)
    const bytes = Buffer.from(words.buffer)
    const ip = parseIPv4(address) ?? parseIPv6(address)!
    words[0] =
      (event === 'stopped' ? change.KIND_REMOVE_PEER : change.KIND_PUT_PEER) |
      (event === 'started' ? change.STARTED_EVENT_FLAG : 0) |
      (event === 'completed' ? change.COMPLETED_EVENT_FLAG : 0) |
      (left === 0 ? change.SEEDER_FLAG : 0) |
      (ip.length === 16 ? change.IPV6_FLAG : 0) |
      (user === null ? 0 : change.HAS_PASSKEY_FLAG | change.HAS_PEER_DETAILS_FLAG) |
      (port << 16)
    bytes.set(ip, change.CHANGE_ADDRESS_OFFSET * 4)
    bytes.fill(torrent, change.CHANGE_INFO_HASH_OFFSET * 4, change.CHANGE_IDENTITY_TAG_OFFSET * 4)
    words[change.CHANGE_IDENTITY_TAG_OFFSET] = change.hashPeerIdentity(peerId, 0, 0, 0, 0, key)
    words.set([peerId, 0, 0, 0, 0, key], change.CHANGE_PEER_DETAILS_OFFSET)
    for (const [i, megabytes] of [down, left, up].entries())
      bytes.writeBigUInt64BE(BigInt(megabytes * MB), (change.CHANGE_PEER_DETAILS_OFFSET + 6 + 2 * i) * 4)
    if (user !== null)
      words[change.CHANGE_PASSKEY_OFFSET] = findCredentialByName(this.store, 'passkey', user)!.number
    return words
  }
}
