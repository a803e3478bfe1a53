// Per-passkey Prometheus metrics. They are served by the control API and need a token, because passkey names
// may identify people. They are separate from /metrics because each passkey adds its own series.

import { setImmediate } from 'node:timers/promises'
import type { Credential, CredentialPage } from '../../swarm/credentials/credentials.ts'

type PasskeyMetric = {
  readonly name: string
  readonly kind: 'gauge' | 'counter'
  readonly help: string
  readonly readValue: (passkey: Credential) => number
}

/** The per-passkey metrics. docs/reference/metrics.md is generated from this table. */
export const PASSKEY_METRICS: readonly PasskeyMetric[] = [
  {
    name: 'skep_passkey_uploaded_bytes_total',
    kind: 'counter',
    help: 'Uploaded bytes reported by clients with this passkey',
    readValue: (t) => t.uploadedBytes,
  },
  {
    name: 'skep_passkey_downloaded_bytes_total',
    kind: 'counter',
    help: 'Downloaded bytes reported by clients with this passkey',
    readValue: (t) => t.downloadedBytes,
  },
  {
    name: 'skep_passkey_announces_total',
    kind: 'counter',
    help: 'Announces whose bytes were counted',
    readValue: (t) => t.announces,
  },
  {
    name: 'skep_passkey_peers',
    kind: 'gauge',
    help: 'Current peers with this passkey',
    readValue: (t) => t.peers,
  },
]

/**
 * Yields the metrics in Prometheus text format 0.0.4, returning to the event loop between pages. `page`
 * returns the passkeys from an index of the credential table onward.
 */
export async function* renderPasskeyMetrics(
  page: (slot: number) => CredentialPage | Promise<CredentialPage>,
): AsyncGenerator<string> {
  for (const { name, help, kind, readValue } of PASSKEY_METRICS) {
    yield `# HELP ${name} ${help}\n# TYPE ${name} ${kind}\n`
    let slot = 0
    do {
      const { credentials, nextPageSlot } = await page(slot)
      yield credentials
        .map((passkey) => `${name}{passkey="${escapeLabelValue(passkey.name)}"} ${readValue(passkey)}\n`)
        .join('')
      slot = nextPageSlot
      await setImmediate()
    } while (slot !== 0)
  }
}

function escapeLabelValue(text: string): string {
  return text.replaceAll(/[\\"]/g, '\\$&')
}
