// Per-passkey Prometheus metrics. They are served by the control API and need a token, because passkey names
// may identify people. They are separate from /metrics because each passkey adds its own series.

import { setImmediate } from 'node:timers/promises'
import type { Credential, CredentialPage } from '../../swarm/credentials/credentials.ts'

type PasskeyMetric = {
  readonly name: string
  readonly kind: 'gauge' | 'counter'
  readonly help: string
  readonly read: (passkey: Credential) => number
}

/** The per-passkey metrics. docs/reference/metrics.md is generated from this table. */
export const PASSKEY_METRICS: readonly PasskeyMetric[] = [
  {
    name: 'skep_passkey_uploaded_bytes_total',
    kind: 'counter',
    help: 'Uploaded bytes reported by clients with this passkey',
    read: (t) => t.uploadedBytes,
  },
  {
    name: 'skep_passkey_downloaded_bytes_total',
    kind: 'counter',
    help: 'Downloaded bytes reported by clients with this passkey',
    read: (t) => t.downloadedBytes,
  },
  {
    name: 'skep_passkey_announces_total',
    kind: 'counter',
    help: 'Announces whose bytes were counted',
    read: (t) => t.announces,
  },
  {
    name: 'skep_passkey_peers',
    kind: 'gauge',
    help: 'Current peers with this passkey',
    read: (t) => t.peers,
  },
]

/**
 * Yields the metrics in Prometheus text format 0.0.4, returning to the event loop between pages. `page`
 * returns the passkeys from an index of the credential table onward.
 */
export async function* passkeyMetrics(page: (slot: number) => CredentialPage): AsyncGenerator<string> {
  for (const { name, help, kind, read } of PASSKEY_METRICS) {
    yield `# HELP ${name} ${help}\n# TYPE ${name} ${kind}\n`
    let slot = 0
    do {
      const { found, next } = page(slot)
      yield found
        .map((passkey) => `${name}{passkey="${escapeLabelValue(passkey.name)}"} ${read(passkey)}\n`)
        .join('')
      slot = next
      await setImmediate()
    } while (slot !== 0)
  }
}

const escapeLabelValue = (text: string): string => text.replaceAll(/[\\"]/g, '\\$&')
