// What the agent remembers of its torrents: a small file each, and the .torrent file beside it as it came.
// What was answered to a command is here, whatever ends the process. Refuses: pieces and their state; the
// disk's room keeps those.

import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import type { FilePriority } from '@skep/wire/control.ts'
import { INFO_HASH_BYTES } from '@skep/wire/info-hash.ts'
import { Refusal } from './control/refusal.ts'
import { makePrivateFolder, readWhole, removeFile, writeWhole } from './files.ts'
import type { Candidate } from './torrent/events.ts'
import type { PeerWish } from './wishes.ts'

/** In --publish-dir: a file or folder, and a sum of how it looked when its torrent was made. */
export type Origin = { readonly path: string; readonly look: string }

export type Kept = {
  /** 40 hexadecimal digits, as in `TorrentRow`. */
  readonly infoHash: string
  /** 64 of them; null: of version 1 only, or not known yet. */
  readonly infoHashV2: string | null
  readonly name: string
  /** The magnet link that it came by; null: a file. */
  readonly link: string | null
  /** Announce URLs of its own, by tier. */
  readonly tiers: readonly (readonly string[])[]
  /** Those that the user gave it, beside them. */
  readonly trackers: readonly string[]
  /** URLs of web servers that have it, too (BEP 19). */
  readonly webSeeds: readonly string[]
  readonly folder: string
  /** The previous folders while a move is not finished; otherwise empty. */
  readonly from: readonly string[]
  readonly paused: boolean
  /** Wait once the list of files is there. */
  readonly untilMetadata: boolean
  readonly sequential: boolean
  /** Bytes a second; null: no limit of its own. */
  readonly downLimit: number | null
  readonly upLimit: number | null
  readonly labels: readonly string[]
  /** Milliseconds since 1970. */
  readonly addedAt: number
  readonly completedAt: number | null
  /**
   * The state of the `completed` announce (BEP 3). `waiting`: the torrent has never had all its pieces.
   * `due`: this agent downloaded the last one. `done`: a tracker acknowledged it, or the data was on disk.
   */
  readonly completedEvent: 'waiting' | 'due' | 'done'
  /** Ever, in earlier lives of the agent, too. */
  readonly downloadedBytes: number
  readonly uploadedBytes: number
  /** By place in the torrent; those that are not named are `normal`. */
  readonly files: Readonly<Record<number, FilePriority>>
  /** Where peers were found that were connected last, to begin with them. */
  readonly met: readonly Candidate[]
  /** By address. */
  readonly peers: Readonly<Record<string, PeerWish>>
  /** All of it was there when it was made (`publish`). */
  readonly whole: boolean
  /** The user allows the first start to overwrite existing files. */
  readonly overwrite: boolean
  /** False for a torrent that a version without file ledgers added. */
  readonly hasLedger: boolean
  /** Not null: its files are somebody else's to write. */
  readonly origin: Origin | null
  /** Paths below `folder` that files get at the first start instead of their own. The ledger has the rest. */
  readonly names: Readonly<Record<number, string>>
}

/** Of a torrent of which nothing else was said, also by files that an earlier version wrote. */
export const NOTHING_SAID = {
  ...{ infoHashV2: null, link: null, tiers: [], trackers: [], webSeeds: [], from: [], names: {} },
  ...{ paused: false, untilMetadata: false, sequential: false, whole: false, origin: null },
  ...{ downLimit: null, upLimit: null, completedAt: null, downloadedBytes: 0, uploadedBytes: 0 },
  ...{ files: {}, met: [], peers: {}, labels: [] },
  completedEvent: 'waiting',
  overwrite: false,
  hasLedger: false,
} satisfies Partial<Kept>

/** Of a torrent of which no more is known, 20 bytes each, as in handshakes. */
export function hashesOf({ infoHash, infoHashV2 }: Kept): Uint8Array[] {
  const names = new Set([infoHash, infoHashV2?.slice(0, 2 * INFO_HASH_BYTES) ?? infoHash])
  return [...names].map((name) => Uint8Array.fromHex(name))
}

/** URLs of one torrent, those that the user gave and its own alike. */
const URLS_MOST = 100

/** With those of who adds it again; null: none is new. */
export function withTrackers(
  { trackers, tiers }: Kept,
  named: Kept['trackers'],
  others: Kept['tiers'],
): Pick<Kept, 'trackers' | 'tiers'> | null {
  const own = new Set(tiers.flat())
  const newNamed = named
    .filter((url) => !trackers.includes(url))
    .slice(0, Math.max(0, URLS_MOST - trackers.length))
  const newOthers = others.flat().filter((url) => !own.has(url))
  if (newNamed.length === 0 && newOthers.length === 0) return null
  const further = newOthers.slice(0, Math.max(0, URLS_MOST - own.size)).map((url) => [url])
  return { trackers: [...trackers, ...newNamed], tiers: [...tiers, ...further] }
}

/**
 * The trackers and web seeds of a magnet link after its .torrent file has arrived. Those of the file come
 * first. With `replace`, the link's trackers are dropped if the file has any.
 */
export function withFileUrls(
  kept: Kept,
  { tiers, webSeeds }: Pick<Kept, 'tiers' | 'webSeeds'>,
  replace: boolean,
): Pick<Kept, 'tiers' | 'webSeeds'> {
  const more = replace && tiers.length > 0 ? null : withTrackers({ ...kept, tiers }, [], kept.tiers)
  return { tiers: more?.tiers ?? tiers, webSeeds: [...new Set([...webSeeds, ...kept.webSeeds])] }
}

/** `kept.webSeeds` followed by the new ones of `urls`, or null if none is added. */
export function withWebSeeds({ webSeeds }: Kept, urls: readonly string[]): string[] | null {
  const all = [...new Set([...webSeeds, ...urls])].slice(0, URLS_MOST)
  return all.length > webSeeds.length ? all : null
}

/** Torrents whose files are read at once. */
const READS_AT_ONCE = 16
const NAME = /^([0-9a-f]{40})\.json$/

export class KeptTorrents {
  private readonly folder: string
  /** The write that is under way for a torrent, and what comes after it. */
  private readonly writing = new Map<string, Promise<void>>()
  private readonly next = new Map<string, Kept>()

  constructor(dataDir: string) {
    this.folder = join(dataDir, 'torrents')
  }

  /** In the order in which they were added. `broken` is told of files that cannot be read; they stay. */
  async all(broken: (path: string, why: string) => void): Promise<Kept[]> {
    await makePrivateFolder(this.folder)
    const names = (await readdir(this.folder)).filter((name) => NAME.test(name))
    const found: Kept[] = []
    const read = async (): Promise<void> => {
      for (let name = names.pop(); name !== undefined; name = names.pop()) {
        const path = join(this.folder, name)
        try {
          const kept: Kept = { ...NOTHING_SAID, ...JSON.parse(String(await readWhole(path))) }
          if (`${kept.infoHash}.json` !== name) throw new Error('the file name does not match the info-hash')
          found.push(kept)
        } catch (error) {
          broken(path, (error as Error).message)
        }
      }
    }
    await Promise.all(Array.from({ length: READS_AT_ONCE }, read))
    return found.sort((a, b) => a.addedAt - b.addedAt || (a.infoHash < b.infoHash ? -1 : 1))
  }

  /**
   * Resolves once it is on disk; rejects with `Refusal`. Of several that come while one is written only the
   * last is.
   */
  save(kept: Kept): Promise<void> {
    const { infoHash } = kept
    this.next.set(infoHash, kept)
    const writing = this.writing.get(infoHash) ?? Promise.resolve()
    const mine: Promise<void> = writing
      .catch(() => {})
      .then(async () => {
        const last = this.next.get(infoHash)
        if (last === undefined) return
        this.next.delete(infoHash)
        await written(join(this.folder, `${infoHash}.json`), JSON.stringify(last)).catch((error) => {
          // The callers whose changes this write has merged must try again, and not report success.
          if (this.writing.get(infoHash) !== mine && !this.next.has(infoHash)) this.next.set(infoHash, last)
          throw error
        })
      })
    this.writing.set(infoHash, mine)
    const done = (): void => {
      if (this.writing.get(infoHash) === mine) this.writing.delete(infoHash)
    }
    mine.then(done, done)
    return mine
  }

  /** Rejects with `Refusal`. */
  saveTorrent(infoHash: string, bytes: Uint8Array): Promise<void> {
    return written(this.torrentPath(infoHash), bytes)
  }

  /** Null: it is not known yet. */
  torrent(infoHash: string): Promise<Buffer | null> {
    return readWhole(this.torrentPath(infoHash))
  }

  torrentPath(infoHash: string): string {
    return join(this.folder, `${infoHash}.torrent`)
  }

  /** What the disk's room knows of it. */
  statePath(infoHash: string): string {
    return join(this.folder, `${infoHash}.resume`)
  }

  /** Path of the torrent's file ledger. */
  ledgerPath(infoHash: string): string {
    return join(this.folder, `${infoHash}.files`)
  }

  async forget(infoHash: string): Promise<void> {
    this.next.delete(infoHash)
    await this.writing.get(infoHash)?.catch(() => {})
    // The list first: a .torrent file alone is no torrent.
    await removeFile(join(this.folder, `${infoHash}.json`))
    await removeFile(this.torrentPath(infoHash))
    await removeFile(this.statePath(infoHash))
  }
}

/** A full disk is no bug of ours. */
const written = (path: string, bytes: string | Uint8Array): Promise<void> =>
  writeWhole(path, bytes).catch(({ message }: Error) => {
    throw new Refusal('impossible', `cannot save the state: ${message}`)
  })
