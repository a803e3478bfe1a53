// What a torrent may do with a file when it gives the file up, by a move or by `remove --data`.

import type { KeptFile } from '../../../wire/agent/control.ts'
import type { FileState } from '../fs/file-state.ts'
import { isWritable, type Ledger } from '../guard/ledger.ts'
import type { FileUser } from '../guard/registry.ts'
import type { Inspection, TorrentData } from './inspect.ts'

export type { KeptFile }

/**
 * True if the file is known to be the torrent's data. An adopted file that no piece has confirmed may be an
 * unrelated file of the same name and length.
 */
export function isTorrentData(
  { layout }: TorrentData,
  { verdicts, verified }: Inspection,
  file: number,
): boolean {
  const verdict = verdicts[file]!
  if (verdict === 'adopted') return verified.has(file) || layout.contents.files[file]!.lengthBytes === 0
  return verdict === 'published' || isWritable(verdict)
}

/** Returns the other torrents that use each existing file. */
export function findUsers(
  { ledger, disk }: TorrentData,
  { states }: Inspection,
): Promise<Map<number, FileUser[]>> {
  const existing = new Map<number, FileState>()
  for (const [file, state] of states.entries())
    if (state !== null && file !== ledger.partsFile) existing.set(file, state)
  return disk.registry.usersOf(ledger, existing)
}

/**
 * Passes the ownership of a file that the agent created to the torrents that have adopted it, so that
 * removing the last of them frees the space. Returns the ledgers that the caller must commit.
 */
export function transferOwnership(ledger: Ledger, state: FileState, users: readonly FileUser[]): Ledger[] {
  const newOwners = users.filter((user) => !user.symlink)
  for (const { ledger: newOwner, file } of newOwners) {
    // An inspection that is in progress would otherwise record the file as adopted.
    newOwner.inherited.set(file, state)
    if (newOwner.files[file]?.role === 'adopted')
      newOwner.update(file, { role: 'created', id: state.id, inherited: true })
    for (const directory of ledger.directories) newOwner.addDirectory(directory)
  }
  return newOwners.map((newOwner) => newOwner.ledger)
}
