// Test helpers that build synthetic torrents and access a store as a peer connection does.

import { createHash } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after } from 'node:test'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { SharedDiskResources } from '../io/disk.ts'
import type { StoreEvents, TorrentStore } from '../store.ts'

export const BLOCK_BYTES = 16 * 1024
export const KIB = 1024
const tempFolders: string[] = []
after(() => {
  for (const folder of tempFolders) rmSync(folder, { recursive: true, force: true })
})

export function createTempDir(): string {
  tempFolders.push(mkdtempSync(join(tmpdir(), 'skep-store-')))
  return tempFolders.at(-1)!
}

/** Builds a torrent with files of the given lengths. `~N` stands for a pad file of N bytes. */
export function makeTorrentMetadata(
  lengths: readonly (number | `~${number}`)[],
  pieceLengthBytes: number,
  bytes: Uint8Array,
): Contents {
  let offsetBytes = 0
  const files = lengths.map((length, i) => {
    const padding = typeof length === 'string'
    const lengthBytes = padding ? Number(length.slice(1)) : length
    if (padding) bytes.fill(0, offsetBytes, offsetBytes + lengthBytes)
    offsetBytes += lengthBytes
    const at = offsetBytes - lengthBytes
    return {
      path: ['in', `${i}`],
      lengthBytes,
      offsetBytes: at,
      padding,
      executable: false,
      piecesRoot: null,
    }
  })
  const piecesCount = Math.ceil(offsetBytes / pieceLengthBytes)
  const pieceHashes = new Uint8Array(piecesCount * 20)
  for (let i = 0; i < piecesCount; i++) {
    const piece = bytes.subarray(i * pieceLengthBytes, Math.min(offsetBytes, (i + 1) * pieceLengthBytes))
    pieceHashes.set(createHash('sha1').update(piece).digest(), i * 20)
  }
  return {
    infoHashV1: new Uint8Array(20),
    infoHashV2: null,
    name: 'torrent',
    private: false,
    folder: true,
    files,
    lengthBytes: offsetBytes,
    pieceLengthBytes,
    piecesCount,
    pieceHashes,
    infoBytes: new Uint8Array(),
  }
}

export type RecordedStoreEvents = StoreEvents & {
  waitForEvent<K extends keyof StoreEvents>(kind: K): Promise<Parameters<StoreEvents[K]>>
}

/** Returns a listener that queues a store's events, so that tests can await them one at a time. */
export function recordStoreEvents(): RecordedStoreEvents {
  const queued = new Map<string, unknown[][]>()
  const waiting = new Map<string, ((args: unknown[]) => void)[]>()
  const listenerFor =
    (kind: string) =>
    (...args: unknown[]) => {
      const one = waiting.get(kind)?.shift()
      if (one !== undefined) one(args)
      else queued.set(kind, [...(queued.get(kind) ?? []), args])
    }
  const waitForEvent = (kind: string): Promise<unknown[]> => {
    const one = queued.get(kind)?.shift()
    if (one !== undefined) return Promise.resolve(one)
    return new Promise((resolve) => waiting.set(kind, [...(waiting.get(kind) ?? []), resolve]))
  }
  const kinds: (keyof StoreEvents)[] = [
    'onPieceHashChecked',
    'onPieceLoaded',
    'onPieceLost',
    'onPieceDamaged',
    'onDiskError',
    'onDiskRecovered',
    'onFileChanged',
    'onCompleteFilesChecked',
    'setMaxPartialPieces',
  ]
  return {
    ...Object.fromEntries(kinds.map((k) => [k, listenerFor(k)])),
    waitForEvent,
  } as unknown as RecordedStoreEvents
}

/** Delivers a block as a peer connection does, waiting for memory if necessary. */
export async function deliverBlockToStore(
  disk: SharedDiskResources,
  store: TorrentStore,
  piece: number,
  begin: number,
  bytes: Uint8Array,
): Promise<void> {
  let at = store.slabOffsetOf(piece, begin)
  while (at === -1) {
    await new Promise<void>((resolve) => (disk.onMemoryAvailable = resolve))
    at = store.slabOffsetOf(piece, begin)
  }
  store.slab.bytes.set(bytes, at)
  store.onBlockReceived(piece, begin)
}

export async function readBlock(
  disk: SharedDiskResources,
  store: TorrentStore,
  events: RecordedStoreEvents,
  piece: number,
  begin: number,
  length: number,
): Promise<Buffer> {
  for (;;) {
    const bytes = store.borrowCachedBlock(piece, begin, length)
    if (bytes !== null) {
      const copy = Buffer.from(bytes)
      disk.returnBorrowedBlock(bytes)
      return copy
    }
    store.loadBlockIntoCache(piece, begin, length)
    await events.waitForEvent('onPieceLoaded')
  }
}

export function readConcatenatedFiles(folder: string, contents: Contents): Buffer {
  return Buffer.concat(
    contents.files.map((f) =>
      f.padding ? Buffer.alloc(f.lengthBytes) : readFileSync(join(folder, 'torrent', ...f.path)),
    ),
  )
}
