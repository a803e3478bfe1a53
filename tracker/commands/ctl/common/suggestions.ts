// Adds "did you mean" suggestions to errors about unknown names.

import { Code, ConnectError } from '@connectrpc/connect'
import { formatSuggestion } from '@skep/cli/suggest.ts'

/** Appends the closest existing name to a NotFound error. Returns other errors unchanged. */
export async function addClosestNameToNotFoundError(
  error: unknown,
  name: string,
  all: () => Promise<readonly { readonly name: string }[]>,
): Promise<unknown> {
  if (!(error instanceof ConnectError) || error.code !== Code.NotFound) return error
  const names = (await all()).map((each) => each.name)
  const longer = names.filter((each) => each.startsWith(name))
  return new ConnectError(`${error.rawMessage}${formatSuggestion(longer[0] ?? name, names)}`, error.code)
}
