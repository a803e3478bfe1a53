// Reads and changes the access lists, with entries as text: info-hashes in hex, or networks.

import { readInfoHashes } from '@skep/wire/bittorrent/info-hash.ts'
import { formatNetwork, parseNetwork } from '@skep/wire/net/network.ts'
import { base64ToHex, hexToBase64 } from '../../model/swarms.ts'
import { callClusterApi, changeCluster } from './api.ts'
import type { Prompt } from './confirmation.ts'
import { clusterMessages } from './language.ts'

export const ACCESS_LISTS = ['deny', 'allow', 'networks'] as const
export type AccessList = (typeof ACCESS_LISTS)[number]

const PAGE_SIZE = 25

/** Returns a page of the entries that match `search`: the start of an entry, or a magnet link. */
export async function fetchAccessPage(list: AccessList, search: string, pageToken = 0) {
  const read = (request: object) => callClusterApi('GetAccess', { list: enumOf(list), ...request })
  const start = search.toLowerCase()
  if (list === 'networks') {
    // The tracker returns all networks at once.
    const all = await read({})
    const found = (all.entries ?? [])
      .map((entry) => formatNetwork(Uint8Array.from(atob(entry), (byte) => byte.charCodeAt(0))))
      .filter((network) => network.startsWith(start))
      .sort()
    const end = pageToken + PAGE_SIZE
    return { ...all, entries: found.slice(pageToken, end), nextPageToken: end < found.length ? end : 0 }
  }
  const prefixes = /^[\da-f]{0,40}$/.test(start) ? [start] : readInfoHashes(search)
  if (prefixes.length === 0) return { ...(await read({ pageSize: 1 })), entries: [], nextPageToken: 0 }
  const pages = await Promise.all(prefixes.map((prefix) => read({ prefix, pageToken, pageSize: PAGE_SIZE })))
  return { ...pages[0], entries: pages.flatMap(({ entries = [] }) => entries.map(base64ToHex)) }
}

/**
 * Rejects without a change if one of `texts` is not a valid entry. Adding never turns the allow list on.
 */
export async function changeAccess(
  list: AccessList,
  operation: 'ADD' | 'REMOVE' | 'ON' | 'OFF' | 'CLEAR',
  texts: readonly string[] = [],
  prompt?: Prompt,
) {
  const entries = texts.flatMap((text) => encodeEntry(list, text))
  const keepOff = list === 'allow' && operation === 'ADD'
  const request = { list: enumOf(list), operation: `ACCESS_OPERATION_${operation}`, entries, keepOff }
  await changeCluster('ChangeAccess', request, undefined, prompt)
}

/** Returns the entries in base64, of which a hybrid torrent's link has two. Throws if the text is invalid. */
function encodeEntry(list: AccessList, text: string): string[] {
  if (list === 'networks') {
    const network = parseNetwork(text)
    if (network === null) throw new Error(clusterMessages.value.invalidNetwork(text))
    return [btoa(String.fromCharCode(...network))]
  }
  const hashes = readInfoHashes(text)
  if (hashes.length === 0) throw new Error(clusterMessages.value.invalidInfoHash(text))
  return hashes.map(hexToBase64)
}

function enumOf(list: AccessList): string {
  return `ACCESS_LIST_${list.toUpperCase()}`
}
