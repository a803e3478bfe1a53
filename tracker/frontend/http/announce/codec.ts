// Interface for request encodings other than BEP 3, such as JSON and protobuf. An implementation parses its
// own request and receives results as values instead of a bencoded body. The tracker applies the same rules
// to every encoding.

import type { ClientAddress } from '@skep/wire/net/client-address.ts'
import type { PresentedCredential } from '../../../announce/auth/presented-credential.ts'
import type { Outcome } from '../../../announce/outcomes.ts'
import type { AnnounceQuery, ScrapeQuery } from './query.ts'
import type { AnnounceIntervals, SwarmCounts } from './responses.ts'

export interface RequestCodec {
  /** Copies the fields of the codec's announce request into `query`. */
  copyAnnounceInto(query: AnnounceQuery): void
  copyScrapeInto(query: ScrapeQuery): void
  /** Writes the request's credential, if any, into `credential`. Called only when passkeys are enabled. */
  copyCredentialInto(credential: PresentedCredential): void
  /**
   * Delivers a successful announce. `peers` holds `count4` 6-byte entries followed by `count6` 18-byte
   * entries, and is valid only during the call.
   */
  onAnnounced(
    counts: SwarmCounts,
    intervals: AnnounceIntervals,
    client: ClientAddress,
    peers: Uint8Array,
    count4: number,
    count6: number,
  ): void
  /** Delivers scrape results, in the order of the request. */
  onScraped(counts: readonly SwarmCounts[]): void
  /** Delivers a failure (announce/outcomes.ts) and its message. */
  onFailed(outcome: Outcome, reason: string): void
}
