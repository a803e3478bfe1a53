// Swarm filter. Matches words of the name or a prefix of the info hash. An empty filter matches all swarms.

import { nameMatcher } from '@skep/wire/search.ts'
import type { SwarmRowReader } from '../../swarm/queries/row.ts'
import type { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { decodeName } from '../../swarm/table/publications.ts'

export class SwarmFilter {
  private readonly lowercaseQuery: string
  private readonly matchesName: (name: string) => boolean
  /** The filter text if it is hexadecimal and so can be an info hash prefix, otherwise ''. */
  private readonly hashPrefix: string
  private readonly routes: ShardRoutes | undefined

  /** With `routes`, swarms that are being copied to or from another shard never match. */
  constructor(text: string, routes?: ShardRoutes) {
    this.routes = routes
    this.lowercaseQuery = text.trim().toLowerCase()
    this.matchesName = nameMatcher(text)
    this.hashPrefix = /^[0-9a-f]{1,40}$/.test(this.lowercaseQuery) ? this.lowercaseQuery : ''
  }

  matches(row: SwarmRowReader): boolean {
    const { lowercaseQuery, hashPrefix } = this
    if (this.routes?.servesInfoHash(row.infoHash, 0) === false) return false
    if (lowercaseQuery === '') return true
    if (hashPrefix !== '' && Buffer.from(row.infoHash.buffer, 0, 20).toString('hex').startsWith(hashPrefix))
      return true
    return row.isPublished && this.matchesName(decodeName(row.publishedMetadataWords))
  }
}
