// Runs WatchSwarms continuously. A stream that ends is reopened, on another replica if necessary, unless the
// error is permanent.

import { setTimeout as sleep } from 'node:timers/promises'
import type { MessageInitShape } from '@bufbuild/protobuf'
import { Code } from '@connectrpc/connect'
import { backoffMs } from '@skep/wire/backoff.ts'
import type {
  WatchSwarmsRequestSchema,
  WatchSwarmsResponse,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { CallError } from '../ctl/connection.ts'
import type { FailoverClient, TrackerClient } from './api-client.ts'

/** The delays before a stream is reopened. Each message resets them. */
const RECONNECT_BACKOFF = { initialMs: 500, maxMs: 5000 }

export type SwarmWatchEvent =
  | { readonly kind: 'message'; readonly message: WatchSwarmsResponse }
  /** The stream broke or could not be opened, and will be retried. */
  | { readonly kind: 'disconnected'; readonly reason: string }

/**
 * Yields events until `signal` aborts. Rejects with `CallError` if the error is permanent or the tracker
 * never responded.
 */
export async function* watchSwarmsWithRetry(
  service: FailoverClient,
  request: MessageInitShape<typeof WatchSwarmsRequestSchema>,
  signal: AbortSignal,
): AsyncGenerator<SwarmWatchEvent> {
  let responded = false
  for (let retries = 0; !signal.aborted; retries++) {
    try {
      const open = (client: TrackerClient, streamSignal: AbortSignal) =>
        client.watchSwarms(request, { signal: streamSignal, timeoutMs: 0 })
      for await (const message of service.stream(open, signal)) {
        responded = true
        retries = 0
        yield { kind: 'message', message }
      }
    } catch (error) {
      if (signal.aborted) return
      if (!(error instanceof CallError) || !responded || !isTransient(error)) throw error
      yield { kind: 'disconnected', reason: error.message }
    }
    // Reopen the stream even if it ended without an error: streams have a limited lifetime, and a stopping
    // replica closes them.
    await sleep(backoffMs(RECONNECT_BACKOFF, retries), undefined, { signal }).catch(() => {})
  }
}

/** Error codes that end the watch. After any other error, a stream that worked before is reopened. */
const PERMANENT_ERROR_CODES: readonly Code[] = [
  Code.Unauthenticated,
  Code.PermissionDenied,
  Code.Unimplemented,
]

function isTransient({ connectCode }: CallError): boolean {
  return !PERMANENT_ERROR_CODES.includes(connectCode)
}
