// The clients of a comparison (comparison.ts). Each knows what it has transferred and completed.

import type { Random } from '@skep/testing/sim/random.ts'
import * as change from '../../swarm/table/change.ts'

const TORRENT_BYTES = 1_000_000

export type Announce = {
  readonly infoHash: Int32Array
  readonly event: 'none' | 'started' | 'completed' | 'stopped'
  readonly isIpv6: boolean
  readonly port: number
  readonly key: number
}

export class HistoryClient {
  readonly number: number
  /** The name of the client's passkey, or null if it has none. */
  readonly user: string | null
  /** The info_hashes of one torrent that the client announces. */
  readonly infoHashes: readonly Int32Array[]
  downloadedBytes = 0
  uploadedBytes = 0
  leftBytes: number
  private readonly random: Random
  /** The client repeats each announce by each route, as it does for several URLs of one tracker. */
  private readonly routes: Pick<Announce, 'isIpv6' | 'port' | 'key'>[]
  private isRunning = false

  constructor(random: Random, number: number, user: string | null, infoHashes: readonly Int32Array[]) {
    this.random = random
    this.number = number
    this.user = user
    this.infoHashes = infoHashes
    this.leftBytes = random.pick([0, TORRENT_BYTES, TORRENT_BYTES])
    const first = { isIpv6: random.chance(0.3), port: 6881, key: random.pick([0, number + 1]) }
    const otherKey = first.key === 0 ? number + 1 : 0
    this.routes = random.pick([
      [first],
      [first, { ...first, isIpv6: !first.isIpv6 }],
      [first, { ...first, key: otherKey }],
      [first, { isIpv6: random.chance(0.5), port: 6882, key: otherKey }],
    ])
  }

  /** Transfers some bytes, and returns the announces that report them. */
  nextAnnounces(): Announce[] {
    const event = this.advance()
    const announces = this.routes.flatMap((route) =>
      this.infoHashes.map((infoHash) => ({ ...route, infoHash, event })),
    )
    return this.random.shuffle(announces)
  }

  /** Returns an announce in the format of the front ends. `passkey` is the passkey's number, or 0. */
  changeRecordOf({ infoHash, event, isIpv6, port, key }: Announce, passkey: number): Int32Array {
    const words = new Int32Array(24)
    const bytes = Buffer.from(words.buffer)
    words[0] =
      (event === 'stopped' ? change.KIND_REMOVE_PEER : change.KIND_PUT_PEER) |
      (event === 'started' ? change.STARTED_EVENT_FLAG : 0) |
      (event === 'completed' ? change.COMPLETED_EVENT_FLAG : 0) |
      (this.leftBytes === 0 ? change.SEEDER_FLAG : 0) |
      (isIpv6 ? change.IPV6_FLAG : 0) |
      (passkey === 0 ? 0 : change.HAS_PASSKEY_FLAG) |
      change.HAS_PEER_DETAILS_FLAG |
      (port << 16)
    bytes.set([0x20, 1, 0, this.number + 1], change.CHANGE_ADDRESS_OFFSET * 4)
    words.set(infoHash, change.CHANGE_INFO_HASH_OFFSET)
    words[change.CHANGE_IDENTITY_TAG_OFFSET] = change.hashPeerIdentity(this.number + 1, 0, 0, 0, 0, key)
    words.set([this.number + 1, 0, 0, 0, 0, key], change.CHANGE_PEER_DETAILS_OFFSET)
    for (const [i, total] of [this.downloadedBytes, this.leftBytes, this.uploadedBytes].entries())
      bytes.writeBigUInt64BE(BigInt(total), (change.CHANGE_PEER_DETAILS_OFFSET + 6 + 2 * i) * 4)
    words[change.CHANGE_PASSKEY_OFFSET] = passkey
    return words
  }

  private advance(): Announce['event'] {
    const { random } = this
    if (!this.isRunning) {
      this.isRunning = true
      // Some clients that have the whole torrent send `completed` whenever they resume.
      return this.leftBytes === 0 && this.downloadedBytes > 0 && random.chance(0.6) ? 'completed' : 'started'
    }
    const downloaded = Math.min(this.leftBytes, random.pick([0, TORRENT_BYTES / 2, TORRENT_BYTES]))
    this.leftBytes -= downloaded
    this.downloadedBytes += downloaded
    this.uploadedBytes += random.pick([0, random.between(1, 1000) * 1000])
    const hasCompleted = this.leftBytes === 0 && this.downloadedBytes > 0
    if (hasCompleted && (downloaded > 0 || random.chance(0.15))) return 'completed'
    this.isRunning = random.chance(0.65)
    return this.isRunning ? 'none' : 'stopped'
  }
}
