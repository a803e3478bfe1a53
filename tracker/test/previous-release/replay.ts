// Applies a data directory's log to its snapshot, and returns digests of the table along the way.

import { createHash } from 'node:crypto'
import { join } from 'node:path'
import { decodeDirectory } from '../../consensus/directory/members-machine.ts'
import { levelDbDisk } from '../../consensus/log/leveldb.ts'
import { openLog } from '../../consensus/log/store.ts'
import { BATCH_ENTRY_KIND } from '../../swarm/entries/entry.ts'
import { SwarmMachine } from '../../swarm/machine/machine.ts'
import { allocateTableBuffers, Store } from '../../swarm/table/store.ts'

const IGNORED_EVENTS = { onChangesApplied: () => {}, onBatch: () => {} }
const CLOCK_STEP_MS = 2000
/** Long enough for peers, sessions and empty torrents to expire. */
const IDLE_MINUTES = 6 * 60

/**
 * Returns a digest of the table's snapshot after each entry, and then after every ten minutes of cluster time
 * without changes. Each line starts with the entry or the time.
 */
export async function replayLog(dataDir: string): Promise<string[]> {
  const log = await openLog(levelDbDisk(join(dataDir, 'replica')))
  const chunks = async function* () {
    for await (const chunk of log.readSnapshot(log.snapshot!))
      if (decodeDirectory(chunk) === null) yield chunk
  }
  const entryAt = (index: number) => log.readEntries(index, index + 1, 0)![0]!
  const { limits } = JSON.parse(Buffer.from(log.encodedIdentity!).toString()).bootstrapRecord
  const table = new Store(allocateTableBuffers(limits, true))
  const machine = new SwarmMachine(
    table,
    IGNORED_EVENTS,
    () => {},
    (index) => entryAt(index).data,
  )
  await machine.restore(chunks())
  const lines: string[] = []
  const addDigest = async (label: string): Promise<void> => {
    const hash = createHash('sha256')
    for await (const chunk of machine.snapshot().chunks()) hash.update(chunk)
    lines.push(`${label}: ${hash.digest('hex').slice(0, 8)}`)
  }
  await addDigest('snapshot')
  for (let index = log.snapshot!.index + 1; index <= log.lastIndex; index++) {
    const { type, term, data } = entryAt(index)
    if (type !== 0) continue
    machine.apply(index, term, data)
    await addDigest(`entry ${index} of kind ${data[0]}`)
  }
  for (let ms = CLOCK_STEP_MS; ms <= IDLE_MINUTES * 60_000; ms += CLOCK_STEP_MS) {
    const emptyBatch = Int32Array.of(BATCH_ENTRY_KIND | (1 << 8), machine.timeMs + CLOCK_STEP_MS, 0, 0)
    machine.apply(0, 0, new Uint8Array(emptyBatch.buffer))
    if (ms % 600_000 === 0) await addDigest(`${ms / 60_000} minutes later`)
  }
  await log.close()
  return lines
}
