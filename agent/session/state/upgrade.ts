// Reads torrent records without `format`, and rejects torrents without an ownership ledger. A record is
// converted in memory and gets the current format at its next atomic save, which an idle torrent may never
// have.

import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { UsageError } from '@skep/runtime/command.ts'
import { exists } from '../../storage/fs/file-state.ts'
import { readFileIfExists } from '../../storage/fs/state-files.ts'

/** Parses a stored torrent record. One without `format` has other names for five keys. */
export function parseRecord(json: string) {
  const stored = JSON.parse(json)
  if ('format' in stored) return stored
  const { from = [], met = [], names = {}, whole = false, origin = null, hasLedger: _, ...rest } = stored
  return {
    ...rest,
    previousFolders: from,
    recentPeers: met,
    customPaths: names,
    published: whole,
    origin: origin && { path: origin.path, fingerprint: origin.look },
  }
}

/**
 * Throws `UsageError` if a torrent has run without an ownership ledger. The paths and owners of its files are
 * then unknown.
 */
export async function rejectOlderState(dataDir: string): Promise<void> {
  const folder = join(dataDir, 'torrents')
  const names = new Set((await exists(folder)) ? await readdir(folder) : [])
  for (const name of names) {
    const [infoHash, extension] = name.split('.')
    if (extension !== 'resume' || names.has(`${infoHash}.files`)) continue
    // A crash during `import` or `remove` also leaves resume data without a ledger.
    const record = await readFileIfExists(join(folder, `${infoHash}.json`))
    if (record === null || /"format":|"hasLedger":true/.test(String(record))) continue
    throw new UsageError(
      `cannot open ${dataDir}: torrent ${infoHash} last ran under a release that did not record file ownership. ` +
        `Nothing was changed. Use a new --data-dir, and add the .torrent files in ${folder} again`,
    )
  }
}
