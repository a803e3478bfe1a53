// A site's table of live sessions, which it keeps from the feed's presence lines and from listings.

import assert from 'node:assert/strict'
import type { FeedLine, ShardAccounting } from '../../shard/api/accounting.ts'
import { PresenceFeed } from '../../swarm/accounting/presence.ts'
import type { Store } from '../../swarm/table/store.ts'

const PAGE_SIZE = 20

export class SessionMirror {
  private sessions = new Map<string, FeedLine['session']>()
  private cursor = ''
  private needsResync = false

  /** Reads one page, and lists the sessions at once if that is due. Returns false at the end of the feed. */
  async advance(accounting: ShardAccounting): Promise<boolean> {
    const { transfers, nextCursor } = await accounting
      .readTransfers(this.cursor, PAGE_SIZE, true)
      .catch((error: Error) => {
        const resume = /resume with the cursor (\S+)$/.exec(error.message)
        if (resume === null) throw error
        return { transfers: [], nextCursor: resume[1]! }
      })
    const hasAdvanced = nextCursor !== this.cursor
    this.cursor = nextCursor
    for (const { event, session } of transfers)
      if (event === 'resync') this.needsResync = true
      else if (event === 'stopped' || event === 'expired') this.sessions.delete(session!.id)
      else if (session) this.sessions.set(session.id, session)
    if (this.needsResync) await this.list(accounting)
    return hasAdvanced
  }

  /** Reads to the end, and checks that the mirror has each session in `stores`. */
  async assertMatches(accounting: ShardAccounting, stores: readonly Store[]): Promise<void> {
    while (await this.advance(accounting));
    const stored = stores.flatMap((store) => {
      const feed = new PresenceFeed(store)
      const sessions = Array.from(
        { length: store.sessions.state.highWater },
        (_, i) => feed.readLastLine(i)?.session ?? [],
      ).flat()
      assert.equal(sessions.length, store.sessions.state.count, 'a session has no line')
      return sessions
    })
    assert.deepEqual(
      this.sessions,
      new Map(stored.map((each) => [each.id, each])),
      'the site has other sessions than the tracker',
    )
  }

  private async list(accounting: ShardAccounting): Promise<void> {
    const listed: typeof this.sessions = new Map()
    let pageToken = ''
    do {
      const page = await accounting.listSessions(this.cursor, pageToken, PAGE_SIZE)
      for (const { session } of page.sessions) listed.set(session!.id, session)
      pageToken = page.nextPageToken
    } while (pageToken !== '')
    this.sessions = listed
    this.needsResync = false
  }
}
