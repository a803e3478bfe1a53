// Builds the desired access list from a TorrentPolicy and resolves conflicts between policies. A single
// invalid entry invalidates the whole list.

import { readInfoHash } from '@skep/wire/bittorrent/info-hash.ts'
import type { TorrentPolicy } from '../api/types.ts'

/** Maximum number of invalid info hashes that a policy's error message lists. The rest are counted. */
const MAX_REPORTED_ERRORS = 5

export type DesiredAccessListOrError =
  /** A valid access list. Its info hashes are sorted, unique and 40 hexadecimal digits each. */
  | { readonly kind: 'list'; readonly infoHashes: readonly string[] }
  | { readonly kind: 'error'; readonly message: string }

/**
 * Returns the policy's list or a validation error. `texts` holds the entries of the referenced ConfigMap by
 * key.
 */
export function buildDesiredAccessList(
  { infoHashes = [], list }: TorrentPolicy['spec'],
  texts: Readonly<Record<string, string>>,
): DesiredAccessListOrError {
  const found = new Set<string>()
  const errors: string[] = []
  const take = (entry: string, where: string): void => {
    const hash = readInfoHash(entry)
    if (hash === null) errors.push(`${where}: ${entry.slice(0, 60)} is not a valid info hash`)
    else found.add(hash)
  }
  infoHashes.forEach((entry, i) => {
    take(entry.trim(), `spec.infoHashes[${i}]`)
  })
  for (const [name, text] of Object.entries(texts))
    text.split('\n').forEach((line, i) => {
      const entry = line.replace(/#.*$/, '').trim()
      if (entry !== '') take(entry, `${name} line ${i + 1}`)
    })
  if (errors.length > 0) {
    const more = errors.length > MAX_REPORTED_ERRORS ? ` and ${errors.length - MAX_REPORTED_ERRORS} more` : ''
    return {
      kind: 'error',
      message: `the list was not changed: ${errors.slice(0, MAX_REPORTED_ERRORS).join('; ')}${more}`,
    }
  }
  if (found.size === 0 && list === 'Allow')
    return {
      kind: 'error',
      message: 'an empty allow list would reject every torrent: delete the policy to allow all torrents',
    }
  return { kind: 'list', infoHashes: [...found].sort() }
}

/**
 * Returns the older policy for the same list and cluster that takes precedence over this one, or null if
 * there is none. Ties are broken by name.
 */
export function olderConflictingPolicy(
  policy: TorrentPolicy,
  all: readonly TorrentPolicy[],
): TorrentPolicy | null {
  const age = (p: TorrentPolicy): string => `${p.metadata.creationTimestamp ?? ''} ${p.metadata.name}`
  const conflicting = all.filter(
    (p) =>
      p.metadata.uid !== policy.metadata.uid &&
      p.metadata.deletionTimestamp === undefined &&
      p.spec.clusterName === policy.spec.clusterName &&
      p.spec.list === policy.spec.list &&
      age(p) < age(policy),
  )
  return conflicting.sort((a, b) => (age(a) < age(b) ? -1 : 1))[0] ?? null
}
