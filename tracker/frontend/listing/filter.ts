// Swarm filter. Matches a case-insensitive substring of the name or a prefix of the info hash. An empty
// filter matches all swarms.

import type { SwarmRow } from '../../swarm/queries/row.ts'
import { decodeName } from '../../swarm/table/publications.ts'

export class SwarmFilter {
  readonly text: string
  /** The filter text if it is hexadecimal and so can be an info hash prefix, otherwise ''. */
  private readonly hashPrefix: string

  constructor(text: string) {
    this.text = text.toLowerCase()
    this.hashPrefix = /^[0-9a-f]{1,40}$/.test(this.text) ? this.text : ''
  }

  matches(row: SwarmRow): boolean {
    const { text, hashPrefix } = this
    if (text === '') return true
    if (hashPrefix !== '' && hexOf(row.hash).startsWith(hashPrefix)) return true
    return row.published && decodeName(row.publication).toLowerCase().includes(text)
  }
}

const hexOf = (hash: Int32Array<ArrayBuffer>): string => Buffer.from(hash.buffer, 0, 20).toString('hex')
