// Makes snapshots and backups as large as those of a real cluster, although the simulated tables are tiny.

import type { BackupStreams } from '../replica-thread/backup.ts'
import { SwarmMachine } from '../swarm/machine/machine.ts'
import { replaceMethod } from './env/patch.ts'

/** No real chunk has this length, because theirs are multiples of four. */
const BALLAST_CHUNK = new Uint8Array(65_535)

async function* withBallast(chunks: AsyncIterable<Uint8Array>, bytes: number): AsyncGenerator<Uint8Array> {
  yield* chunks
  for (let left = bytes; left > 0; left -= BALLAST_CHUNK.length) yield BALLAST_CHUNK
}

async function* withoutBallast(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  for await (const chunk of chunks) if (chunk.length !== BALLAST_CHUNK.length) yield chunk
}

// A machine restores its snapshot before the simulator gets hold of it.
const { restore } = SwarmMachine.prototype
SwarmMachine.prototype.restore = function (chunks) {
  return restore.call(this, withoutBallast(chunks))
}

export function addBallastToSnapshots(machine: SwarmMachine, bytes: number): void {
  replaceMethod(machine, 'snapshot', (snapshot) => () => {
    const { chunks, release } = snapshot()
    return { release, chunks: () => withBallast(chunks(), bytes) }
  })
}

export function addBallastToBackup(streams: BackupStreams, id: string, bytes: number): void {
  // biome-ignore lint/complexity/useLiteralKeys: the field is private
  const backup = streams['openBackups'].get(id)!
  Object.assign(backup, { fileChunks: withBallast(backup.fileChunks, bytes) })
}
