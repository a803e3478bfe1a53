// Adds "did you mean" suggestions to errors about unknown names.

import { Code, ConnectError } from '@connectrpc/connect'
import { formatSuggestion } from '@skep/runtime/suggest.ts'

/** Returns a rejection handler that rethrows its error, with the closest existing name if it is NotFound. */
export function suggestClosestName(name: string, all: () => Promise<readonly { readonly name: string }[]>) {
  return async (error: unknown): Promise<never> => {
    if (!(error instanceof ConnectError) || error.code !== Code.NotFound) throw error
    // Listing fails while a shard is down, which must not hide the error.
    const names = (await all().catch(() => [])).map((each) => each.name)
    const longer = names.filter((each) => each.startsWith(name))
    throw new ConnectError(`${error.rawMessage}${formatSuggestion(longer[0] ?? name, names)}`, error.code)
  }
}
