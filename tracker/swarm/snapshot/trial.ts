// Tries a restore on an empty table, to find out whether a backup fits before anything is replaced. That
// table has the capacity and hash key of the real one, so it allocates the same pages, but it stores no peer
// details.

import { formatCount } from '@skep/wire/format.ts'
import { PeerLifetime } from '../peers/expiry.ts'
import { IdleCountRoom } from '../peers/idle-torrents.ts'
import { TableWriter } from '../peers/table-writer.ts'
import { ShardRoutes } from '../slots/ring/routes.ts'
import { isTorrentAllowed } from '../table/access.ts'
import { allocateTableBuffers, Store } from '../table/store.ts'
import { RESTORED_PARTS } from './replace.ts'
import { infoHashOffsetOf } from './restore-chunks.ts'
import { SwarmBuilder } from './swarm-builder.ts'

export class RestoreTrial {
  /** True if the chunks so far have a torrent that this shard does not serve. */
  hasOtherSlots = false
  /**
   * The number of peers in `trialTable` that another shard will restore. They are there for the preview,
   * because this shard still stores their torrent, as after the late registration of a hybrid torrent.
   */
  strayPeerCount = 0
  /** The table's number of peers before the current torrent, if that is such a torrent. */
  private peersBeforeStray: number | null = null
  private readonly store: Store
  readonly trialTable: Store
  private readonly builder: SwarmBuilder
  private readonly idleCounts: IdleCountRoom
  private readonly withHidden: boolean

  /** Unless `withHidden` is true, the trial leaves out the torrents that the access lists reject. */
  constructor(store: Store, withHidden = true) {
    this.withHidden = withHidden
    this.store = store
    this.trialTable = new Store(allocateTableBuffers({ ...store.limits, details: false }, true))
    const { control, hashing } = this.trialTable
    // A backup is usually about as large as the table, so the index need not grow.
    control.indexLog2Size = store.control.indexLog2Size
    control.hashKey = store.control.hashKey
    hashing.reloadHashKey()
    this.builder = new SwarmBuilder(new TableWriter(this.trialTable, store), {
      peerLifetime: new PeerLifetime(store),
      installsEarly: true,
      isTableNew: true,
    })
    this.idleCounts = new IdleCountRoom(store)
  }

  /** Adds the next chunk, which must be valid. */
  addChunk(chunk: Int32Array): void {
    const routes = new ShardRoutes(this.store)
    this.builder.addChunk(chunk, (record) => {
      const [{ words }, at] = [record.memory, infoHashOffsetOf(record)]
      const isServed = routes.servesInfoHash(words, at)
      this.hasOtherSlots ||= !isServed
      const isStray =
        !isServed && this.store.findTorrentOffset(words, at) >= 0 && !routes.isLeftover(words, at)
      this.countStrayPeers(isStray)
      const isWanted = (isServed || isStray) && (this.withHidden || isTorrentAllowed(this.store, words, at))
      // An expendable torrent gets only room that the others leave, so it need not be tried.
      return isWanted && !this.idleCounts.add(record)
    })
  }

  /** Returns the number of completed counts that have no room. Call it once, after `finish`. */
  countLostCounts(): number {
    return this.idleCounts.shareRoom() + this.builder.lostCounts
  }

  private countStrayPeers(isNextStray: boolean): void {
    if (!isNextStray && this.peersBeforeStray === null) return
    const { peerCount } = this.trialTable
    this.strayPeerCount += peerCount - (this.peersBeforeStray ?? peerCount)
    this.peersBeforeStray = isNextStray ? peerCount : null
  }

  /** Returns what did not fit, such as "3 torrents", or '' if everything did. */
  finish(): string {
    this.builder.installRestoredSwarm()
    this.countStrayPeers(false)
    return RESTORED_PARTS.flatMap((part) => {
      const count = this.trialTable.readCounter(`${part}s_refused_full`)
      return count === 0 ? [] : formatCount(count, part)
    }).join(' and ')
  }
}
