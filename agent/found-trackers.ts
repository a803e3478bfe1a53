// What was found of trackers, kept over restarts: where the names lead that the user gave, and trackers on
// the local network. So an agent that starts before its name server does finds its trackers all the same.
// Refuses: to end anything when the file is not there, or holds something else.

import { join } from 'node:path'
import type { Logger } from '@skep/cli/log.ts'
import { readWhole, writeWhole } from './files.ts'
import type { AnnounceTiers } from './finding/local/clusters.ts'
import { placeOf } from './finding/reach.ts'

type Saved = {
  readonly names: Record<string, readonly string[]>
  tiers: AnnounceTiers
}

export type FoundTrackers = Saved & {
  /** Names that torrents brought are forgotten. */
  onName(host: string, addresses: readonly string[]): void
  onTiers(tiers: AnnounceTiers): void
}

/** `named`: announce URLs that the user gave. */
export async function openFound(
  dataDir: string,
  named: readonly string[],
  log: Logger,
): Promise<FoundTrackers> {
  const path = join(dataDir, 'found-trackers.json')
  const hosts = new Set(named.map((url) => placeOf(url)?.host))
  const saved = await read(path).catch((): Saved => ({ names: {}, tiers: [] }))
  let writing = Promise.resolve()
  const save = (): void => {
    writing = writing
      .then(() => writeWhole(path, JSON.stringify({ names: saved.names, tiers: saved.tiers })))
      .catch((error: Error) => log.warn({ why: error.message }, 'cannot save the discovered trackers'))
  }
  return {
    ...saved,
    onName(host, addresses) {
      if (!hosts.has(host)) return
      saved.names[host] = addresses
      save()
    },
    onTiers(tiers) {
      saved.tiers = tiers
      log.info({ trackers: tiers.flat() }, 'discovered trackers on the local network')
      save()
    },
  }
}

async function read(path: string): Promise<Saved> {
  const { names, tiers } = JSON.parse(String(await readWhole(path))) as Saved
  // Somebody may have written into it: what follows relies on the shape.
  if (![...Object.values(names), ...tiers].flat().every((one) => typeof one === 'string'))
    throw new Error('no such file')
  return { names, tiers }
}
