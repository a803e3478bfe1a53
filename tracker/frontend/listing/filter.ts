// Swarm filter. Matches a case-insensitive substring of the name or a prefix of the info hash. An empty
// filter matches all swarms.

import { nameOf } from '../../swarm/table/publications.ts'
import type { SwarmRow } from '../../swarm/queries/row.ts'

export class Filter {
  readonly text: string
  /** The text if it can be an info hash prefix, otherwise ''. */
  private readonly digits: string

  constructor(text: string) {
    this.text = text.toLowerCase()
    this.digits = /^[0-9a-f]{1,40}$/.test(this.text) ? this.text : ''
  }

  has(row: SwarmRow): boolean {
    const { text, digits } = this
    if (text === '') return true
    if (digits !== '' && hexOf(row.hash).startsWith(digits)) return true
    return row.published && nameOf(row.publication).toLowerCase().includes(text)
  }
}

const hexOf = (hash: Int32Array<ArrayBuffer>): string => Buffer.from(hash.buffer, 0, 20).toString('hex')
