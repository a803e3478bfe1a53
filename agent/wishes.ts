// What a user wants of a torrent's files and peers, in words of the control socket and in those of the
// engine. Refuses: to keep it (kept.ts), and to carry it out.

import type { Contents } from '@skep/wire/contents.ts'
import type { FilePriority, PeerPriority } from '@skep/wire/control.ts'
import { Refusal } from './control/refusal.ts'
import type { Kept } from './kept.ts'
import type { TorrentRun } from './run.ts'
import type { Candidate, Rank } from './torrent/events.ts'

const WANTED: { readonly [P in FilePriority]: number } = { skip: 0, low: 1, normal: 2, high: 3 }
const RANKS: { readonly [P in PeerPriority]: Rank } = {
  ban: 'banned',
  normal: 'normal',
  boost: 'boosted',
  pin: 'pinned',
}

/** Bytes a second; null: no limit; undefined: as it is. */
export type LimitsSet = {
  readonly down?: number | null | undefined
  readonly up?: number | null | undefined
}

/** Of one address, whatever port it comes from: most peers come from another one each time. */
export type PeerWish = {
  readonly priority: PeerPriority
  /** Where it was dialled, or came from. */
  readonly port: number
  /** Bytes a second; null: no limit of its own. */
  readonly down: number | null
  readonly up: number | null
}

const NO_WISH = { priority: 'normal', down: null, up: null } as const

/** The wishes with one more; what is not said of it stays, and one that says nothing is forgotten. */
export function withWish(
  peers: Kept['peers'],
  { address, port }: Candidate,
  said: Partial<PeerWish>,
): Kept['peers'] {
  const wish = { ...NO_WISH, ...peers[address], ...said, port }
  const { [address]: _, ...others } = peers
  const says = wish.priority !== 'normal' || wish.down !== null || wish.up !== null
  return says ? { ...others, [address]: wish } : others
}

/** `ADDRESS:PORT`, IPv6 in brackets, as the control socket takes it. */
export function candidateOf(peer: string): Candidate {
  const at = peer.lastIndexOf(':')
  return {
    address: peer.slice(0, at).replaceAll(/[[\]]/g, '').toLowerCase(),
    port: Number(peer.slice(at + 1)),
  }
}

/** 0 to 3 for each file, as the engine takes them; null: all are normal. */
export const wantedFiles = ({ files }: Contents, said: Kept['files']): readonly number[] | null =>
  Object.keys(said).length === 0 ? null : files.map((_, file) => WANTED[said[file] ?? 'normal'])

type FileWish = { readonly file: number; readonly priority: FilePriority }

/** With what was said of some files. Throws `Refusal` where there is no such file. */
export function withFiles(
  contents: Contents,
  kept: Kept['files'],
  files: readonly FileWish[],
): Kept['files'] {
  const shown = shownFiles(contents)
  const said = { ...kept }
  for (const { file, priority } of files) {
    const at = shown[file]
    if (at === undefined) throw new Refusal('unknown', `file ${file} not found in the torrent`)
    said[at] = priority
  }
  return said
}

/**
 * Where the files that people see lie in the torrent's own list: their number is the index here, so that
 * padding, of which hybrids have one behind most files, leaves no gaps.
 */
export const shownFiles = ({ files }: Contents): readonly number[] =>
  files.flatMap(({ padding }, file) => (padding ? [] : file))

/** Of all files that are wanted, without padding. */
export const wantedBytes = ({ files }: Contents, said: Kept['files']): number =>
  files.reduce(
    (sum, { lengthBytes, padding }, file) => (padding || said[file] === 'skip' ? sum : sum + lengthBytes),
    0,
  )

/** `before`: what was wished until now. */
export function tellPeer(
  run: TorrentRun,
  address: string,
  wish: PeerWish | undefined,
  before?: PeerWish,
): void {
  const { priority, down, up } = wish ?? NO_WISH
  run.limitPeer(address, { down, up })
  run.hear({ kind: 'rank', address, rank: RANKS[priority] })
  // Who is pinned is looked for, wherever else it may be heard of; who was banned had been forgotten.
  const { port } = wish ?? before ?? { port: 0 }
  const isBack = before?.priority === 'ban' && priority !== 'ban'
  if ((priority === 'pin' || isBack) && port > 0) run.found('manual', [{ address, port }])
}

/** All of it, to a torrent that begins to run. */
export function tellAll(run: TorrentRun, kept: Kept): void {
  if (kept.sequential) run.hear({ kind: 'sequential', on: true })
  for (const [address, wish] of Object.entries(kept.peers)) tellPeer(run, address, wish)
}
