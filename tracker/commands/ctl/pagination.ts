// Fetches all pages of the control API's paginated lists.

import type { Key, Passkey } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { ClusterClient } from '../../admin/client/client.ts'

/** Returns all passkeys, sorted by name. */
export function fetchAllPasskeys(client: ClusterClient): Promise<Passkey[]> {
  return fetchAllPages(async (pageToken) => {
    const { passkeys, nextPageToken } = await client.listPasskeys({ pageToken })
    return [passkeys, nextPageToken]
  })
}

/** Returns the first page of passkeys. Fetching all of a large site would take too long for a hint. */
export async function fetchFirstPasskeys(client: ClusterClient): Promise<Passkey[]> {
  return (await client.listPasskeys({})).passkeys
}

/** Returns all client keys, sorted by name. */
export function fetchAllClientKeys(client: ClusterClient): Promise<Key[]> {
  return fetchAllPages(async (pageToken) => {
    const { keys, nextPageToken } = await client.listKeys({ pageToken })
    return [keys, nextPageToken]
  })
}

async function fetchAllPages<T extends { readonly name: string }>(
  page: (token: string) => Promise<readonly [readonly T[], string]>,
): Promise<T[]> {
  const all: T[] = []
  let token = ''
  do {
    const [found, next] = await page(token)
    for (const each of found) all.push(each)
    token = next
  } while (token !== '')
  return all.sort((a, b) => (a.name < b.name ? -1 : 1))
}
