// Swarm filter. Matches words of the name or a prefix of the info hash. An empty filter matches all swarms.

import { swarmMatcher } from '@skep/wire/search.ts'
import type { SwarmRowReader } from '../../swarm/queries/row.ts'
import type { ShardRoutes } from '../../swarm/slots/ring/routes.ts'

export class SwarmFilter {
  private readonly matchesText: (row: SwarmRowReader) => boolean
  private readonly routes: ShardRoutes | undefined

  /** With `routes`, swarms that are being copied to or from another shard never match. */
  constructor(text: string, routes?: ShardRoutes) {
    this.routes = routes
    this.matchesText = swarmMatcher(
      text,
      (row) => Buffer.from(row.infoHash.buffer, 0, 20).toString('hex'),
      (row) => (row.isPublished ? row.publication.name : undefined),
    )
  }

  matches(row: SwarmRowReader): boolean {
    return this.routes?.servesInfoHash(row.infoHash, 0) !== false && this.matchesText(row)
  }
}
