// Previews a change of an access list: how many live swarms it rejects, and how many entries it deletes.

import { runInSteps } from '@skep/runtime/steps.ts'
import type { CountSwarms } from '../../shard/api/affected-swarms.ts'
import { toWords } from '../../swarm/records/record.ts'
import { INFO_HASH_WORDS } from '../../swarm/records/torrent.ts'
import * as access from '../../swarm/table/access.ts'
import { type AccessOperation, EFFECT_ON_ENTRIES, isActiveAfter } from '../../swarm/table/list-operations.ts'
import * as networks from '../../swarm/table/networks.ts'
import type { Store } from '../../swarm/table/store.ts'

const NO_SWARMS = { swarms: 0, peers: 0, incomplete: false }
const WORDS_PER_CALL = access.MAX_INFO_HASHES_PER_ENTRY * INFO_HASH_WORDS

/** Returns the fields of a ChangePreview. `entries` has 20 bytes for each info_hash or network. */
export async function previewListChange(
  store: Store,
  count: CountSwarms,
  list: networks.AccessOrNetworkList,
  operation: AccessOperation,
  entries: Uint8Array,
) {
  const effect = EFFECT_ON_ENTRIES[operation]
  if (list === networks.DENIED_NETWORKS_LIST) {
    const after = networks.networksAfter(store, operation, entries)
    const kept = new Set(after.map((row) => row.toHex()))
    const deleted =
      effect === 'replace' ? networks.deniedNetworks(store).filter((row) => !kept.has(row.toHex())) : []
    const rejects = effect !== 'remove' && isActiveAfter(operation, networks.deniedNetworksStatus(store))
    return {
      ...(rejects ? await count({ networks: Buffer.concat(after) }) : NO_SWARMS),
      deletedEntries: deleted.length,
    }
  }
  const hashes = toWords(entries)
  const before = access.accessListStatus(store, list)
  const turnsOn = !before.active && isActiveAfter(operation, before)
  const { missing, extra } =
    turnsOn || effect === 'replace'
      ? await runInSteps(access.compareAccessList(store, list, hashes))
      : { missing: hashes, extra: new Int32Array() }
  const isReplaced = effect === 'replace'
  let rejected = NO_SWARMS
  if (turnsOn) {
    const all = list === access.ALLOW_LIST ? await count({}) : null
    const listed = await countListed(count, isReplaced ? [hashes] : [hashes, extra])
    rejected = all === null ? listed : combine(all, listed, -1)
  } else if (isActiveAfter(operation, before)) {
    const [added, removed] = effect === 'remove' ? [[], [hashes]] : [[missing], [extra]]
    rejected = await countListed(count, list === access.ALLOW_LIST ? removed : added)
  }
  return { ...rejected, deletedEntries: isReplaced ? extra.length / INFO_HASH_WORDS : 0 }
}

/** Counts the swarms of the info_hashes in `parts`, in calls of a bounded size. */
async function countListed(count: CountSwarms, parts: readonly Int32Array[]) {
  let total = NO_SWARMS
  // Each further call would wait for the same shard.
  for (const hashes of parts)
    for (let at = 0; at < hashes.length && !total.incomplete; at += WORDS_PER_CALL)
      total = combine(total, await count({ infoHashes: hashes.subarray(at, at + WORDS_PER_CALL) }), 1)
  return total
}

function combine(a: typeof NO_SWARMS, b: typeof NO_SWARMS, sign: 1 | -1): typeof NO_SWARMS {
  return {
    swarms: Math.max(0, a.swarms + sign * b.swarms),
    peers: Math.max(0, a.peers + sign * b.peers),
    incomplete: a.incomplete || b.incomplete,
  }
}
