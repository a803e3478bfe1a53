// What came by each ticket, for Prometheus: asked of the control API with a token, since names of people are
// nobody's business, and apart from /metrics, since each ticket is a series of its own. Refuses: to be part
// of what everybody sees.

import { setImmediate } from 'node:timers/promises'
import type { Credential, CredentialPage } from '../swarm/credentials.ts'

type Series = {
  readonly name: string
  readonly kind: 'gauge' | 'counter'
  readonly help: string
  readonly read: (ticket: Credential) => number
}

/** docs/reference/metrics.md has the same. */
export const TICKET_METRICS: readonly Series[] = [
  {
    ...{ name: 'skep_ticket_uploaded_bytes_total', kind: 'counter' },
    ...{ help: 'Bytes that its clients say they gave', read: (t) => t.uploadedBytes },
  },
  {
    ...{ name: 'skep_ticket_downloaded_bytes_total', kind: 'counter' },
    ...{ help: 'Bytes that its clients say they took', read: (t) => t.downloadedBytes },
  },
  {
    ...{ name: 'skep_ticket_announces_total', kind: 'counter' },
    ...{ help: 'Announces whose bytes were counted', read: (t) => t.announces },
  },
  { ...{ name: 'skep_ticket_peers', kind: 'gauge' }, help: 'Peers there are with it', read: (t) => t.peers },
]

/**
 * Prometheus' text format, version 0.0.4, in parts: others are served between them. `page`: tickets from a
 * slot on.
 */
export async function* ticketMetrics(page: (slot: number) => CredentialPage): AsyncGenerator<string> {
  for (const { name, help, kind, read } of TICKET_METRICS) {
    yield `# HELP ${name} ${help}\n# TYPE ${name} ${kind}\n`
    let slot = 0
    do {
      const { found, next } = page(slot)
      yield found.map((ticket) => `${name}{ticket="${escaped(ticket.name)}"} ${read(ticket)}\n`).join('')
      slot = next
      await setImmediate()
    } while (slot !== 0)
  }
}

const escaped = (text: string): string => text.replaceAll(/[\\"]/g, '\\$&')
