// What people's programs and a running agent say to each other over its control socket: JSON texts, one
// message each, over WebSocket. Commands go in and are each answered; whoever subscribes gets the whole state
// once and numbered patches from then on. Runs in browsers, too. Refuses: what is not of this shape, with the
// field named.
//
// How a connection begins and ends is in control-socket.ts. Members that a newer agent adds are to be
// ignored; a member of a command that the agent does not know is an error, so that no wish is silently left
// out.

import * as v from 'valibot'
import {
  amount,
  FILES_MOST,
  infoHash,
  labels,
  peer,
  rate,
  settings,
  source,
  subscription,
  text,
  torrents,
  torrentVersion,
} from './control-words.ts'

export type TorrentState = 'metadata' | 'checking' | 'downloading' | 'seeding' | 'paused' | 'failed'
/** `skip`: not wanted. */
export type FilePriority = 'skip' | 'low' | 'normal' | 'high'
/** `pin`: always connected and served; `boost`: served before others; `ban`: never spoken to. */
export type PeerPriority = 'ban' | 'normal' | 'boost' | 'pin'

const which = {
  id: v.pipe(v.number(), v.safeInteger(), v.minValue(0)),
  key: v.optional(v.pipe(v.string(), v.minLength(8), v.maxLength(64))),
}

/** Parts of a torrent's details: asked for one by one, as some are large. */
const part = v.picklist(['files', 'peers', 'pieces', 'trackers', 'log'])
export type DetailsPart = v.InferOutput<typeof part>
const parts = v.pipe(v.array(part), v.minLength(1), v.maxLength(5))

/** For who pays for each byte: every five seconds, and without maps of pieces unless they are named. */
const sparing = v.optional(v.boolean(), false)

/** Include the tracker URLs, web seeds and comments that can contain a passkey. */
const tickets = v.optional(v.boolean(), false)

/** Lets the agent overwrite existing files that differ from the torrent, instead of using another name. */
const overwrite = v.optional(v.boolean(), false)

/**
 * `id`: the caller's own, named in the answer. `key`: random text of the caller's; a command that comes again
 * with the key of one that was taken (also over another connection, within an hour) is not done again: it
 * gets that one's answer. Where several `torrents` are named, all are known or nothing is done.
 */
export const Command = v.variant('command', [
  /**
   * `start`: `metadata` gets the list of files and waits, so that they can be chosen. `folder`: below which
   * its files go. A torrent that is there already is an answer, too (`known`). Result: `Added`.
   */
  v.strictObject({
    ...which,
    command: v.literal('add'),
    source,
    start: v.optional(v.picklist(['now', 'metadata', 'paused']), 'now'),
    folder: v.optional(text),
    trackers: v.optional(v.pipe(v.array(text), v.maxLength(100))),
    sequential: v.optional(v.boolean(), false),
    labels: v.optional(labels, []),
    overwrite,
  }),
  v.strictObject({ ...which, command: v.literal('pause'), torrents }),
  v.strictObject({ ...which, command: v.literal('resume'), torrents }),
  /**
   * `data` also deletes the files that the agent created. With `adopted`, it deletes the torrent's other
   * files too. Result: `Removed`.
   */
  v.strictObject({
    ...which,
    command: v.literal('remove'),
    torrents,
    data: v.optional(v.boolean(), false),
    adopted: v.optional(v.boolean(), false),
  }),
  v.strictObject({
    ...which,
    command: v.literal('label'),
    torrents,
    add: v.optional(labels, []),
    remove: v.optional(labels, []),
  }),
  /** Hashes again what is on disk; the state goes to `checking` and on from there. */
  v.strictObject({ ...which, command: v.literal('verify'), torrents, overwrite }),
  /** Of the whole agent, of torrents, or of one peer of theirs. What is not named stays. */
  v.strictObject({
    ...which,
    command: v.literal('limit'),
    torrents: v.optional(torrents),
    peer: v.optional(peer),
    down: v.optional(rate),
    up: v.optional(rate),
  }),
  v.strictObject({
    ...which,
    command: v.literal('prioritize'),
    torrent: infoHash,
    /** By their places in the torrent. */
    files: v.optional(
      v.pipe(
        v.array(v.strictObject({ file: amount, priority: v.picklist(['skip', 'low', 'normal', 'high']) })),
        v.maxLength(FILES_MOST),
      ),
    ),
    peers: v.optional(
      v.pipe(
        v.array(v.strictObject({ peer, priority: v.picklist(['ban', 'normal', 'boost', 'pin']) })),
        v.maxLength(1000),
      ),
    ),
    /** Pieces in their order, for what is watched while it arrives. */
    sequential: v.optional(v.boolean()),
  }),
  /**
   * Makes a torrent of a file or folder of the agent's machine and seeds it from there. `Progress` comes
   * while it is hashed. Result: `Published`.
   */
  v.strictObject({
    ...which,
    command: v.literal('publish'),
    path: text,
    name: v.optional(text),
    version: v.optional(torrentVersion, 'v1'),
    private: v.optional(v.boolean(), false),
    comment: v.optional(text),
    /** Instead of the agent's own. */
    trackers: v.optional(v.pipe(v.array(text), v.maxLength(100))),
    pieceLengthBytes: v.optional(amount),
    tickets,
  }),
  /** Result: `Exported`. */
  v.strictObject({ ...which, command: v.literal('export'), torrent: infoHash, tickets }),
  /**
   * Its files to another folder of the agent's machine; answered when they are there. Result: `KeptFiles`.
   */
  v.strictObject({ ...which, command: v.literal('move'), torrent: infoHash, folder: text }),
  /**
   * One of its files, here or not here yet; `name` is no path: the file stays in its folder. Result:
   * `KeptFiles`.
   */
  v.strictObject({ ...which, command: v.literal('rename'), torrent: infoHash, file: amount, name: text }),
  v.strictObject({
    ...which,
    command: v.literal('add-peers'),
    torrent: infoHash,
    peers: v.pipe(v.array(peer), v.minLength(1), v.maxLength(100)),
  }),
  /** What is named is set. Result: all `Settings`. */
  v.strictObject({
    ...which,
    command: v.literal('settings'),
    ...v.partial(v.strictObject(settings)).entries,
  }),
  /** Result: `Listed`. */
  v.strictObject({ ...which, command: v.literal('list') }),
  /** Result: `Details`, all rows. */
  v.strictObject({ ...which, command: v.literal('show'), torrent: infoHash, parts }),
  /** From now on `State`, then `Patch` after `Patch`; again: the whole state again. */
  v.strictObject({ ...which, command: v.literal('subscribe'), sparing }),
  v.strictObject({ ...which, command: v.literal('unsubscribe') }),
  /** From now on `Details` of one torrent instead of another's; null: of none. */
  v.strictObject({
    ...which,
    command: v.literal('watch'),
    torrent: v.nullable(infoHash),
    parts: v.optional(parts),
    sparing,
  }),
  /** A way to a file's bytes for players and browsers, while it arrives, too. Result: `Media`. */
  v.strictObject({ ...which, command: v.literal('media'), torrent: infoHash, file: amount }),
  /**
   * Bytes of a file from a place on, as they arrive: for pages that reach the agent through a tracker
   * cluster, where its own address does not. Result: `Stretch`.
   */
  v.strictObject({ ...which, command: v.literal('read'), torrent: infoHash, file: amount, from: amount }),
  /** A code by which one more device may command this agent. Result: `PairingOffer`. */
  v.strictObject({ ...which, command: v.literal('pair') }),
  /** Result: `Devices`. */
  v.strictObject({ ...which, command: v.literal('devices') }),
  /** A device and those that came by its codes: their connections end. Result: `Revoked`. */
  v.strictObject({ ...which, command: v.literal('revoke'), device: text }),
  /** By which browsers subscribe to notifications of this agent. Result: `PushKey`. */
  v.strictObject({ ...which, command: v.literal('push-key') }),
  /** From now on a browser is told what `wire/notice.ts` has; a device that is revoked no more. */
  v.strictObject({ ...which, command: v.literal('push'), subscription }),
  v.strictObject({ ...which, command: v.literal('push-end'), endpoint: text }),
  /** Answered once the push service has taken it. */
  v.strictObject({ ...which, command: v.literal('push-test'), endpoint: text }),
  /** A folder that `publish`, `move` and `add` may name; none: those at the top. Result: `Folder`. */
  v.strictObject({ ...which, command: v.literal('browse'), path: v.optional(text) }),
])
export type Command = v.InferOutput<typeof Command>
/** As it is written: what has a default may be left out. */
export type CommandInput = v.InferInput<typeof Command>

export type ReadCommand =
  | { readonly ok: true; readonly command: Command }
  /** `id` where one could be read: then it is an answer, else the connection ends. */
  | { readonly ok: false; readonly id: number | null; readonly reason: string }

/** Never throws, whatever the text is. */
export function readCommand(message: string): ReadCommand {
  let raw: unknown
  try {
    raw = JSON.parse(message)
  } catch {
    return { ok: false, id: null, reason: 'no JSON' }
  }
  const read = v.safeParse(Command, raw, { abortEarly: true })
  if (read.success) return { ok: true, command: read.output }
  const id = v.safeParse(v.object({ id: which.id }), raw)
  const [issue] = read.issues
  const at = v.getDotPath(issue)
  return {
    ok: false,
    id: id.success ? id.output.id : null,
    reason: `${at === null ? '' : `${at}: `}${issue.message}`.slice(0, 500),
  }
}

export type Settings = v.InferOutput<v.StrictObjectSchema<typeof settings, undefined>>

/** One torrent among many. Rates are means of the last seconds. */
export type TorrentRow = {
  /** 40 hexadecimal digits: of version 1 where it has one, else the first of version 2's. */
  readonly infoHash: string
  readonly name: string
  readonly state: TorrentState
  /** Why it failed, or what it waits for; null: all is well. */
  readonly problem: string | null
  /** 0 to 1, of what is wanted; while `checking`, of the check. */
  readonly progress: number
  /** Of what is wanted; 0 while `metadata`. */
  readonly sizeBytes: number
  readonly downBytesPerSecond: number
  readonly upBytesPerSecond: number
  readonly downloadedBytes: number
  readonly uploadedBytes: number
  /** Connected. */
  readonly peers: number
  /** In the swarm, as a tracker says; null: none said. */
  readonly seeders: number | null
  readonly leechers: number | null
  /** Until it is complete; null: not to be said. */
  readonly secondsLeft: number | null
  /** Milliseconds since 1970. */
  readonly addedAt: number
  readonly completedAt: number | null
  readonly private: boolean
  readonly sequential: boolean
  /** Bytes a second; null: no limit of its own. */
  readonly downLimit: number | null
  readonly upLimit: number | null
  /** It has reached the ratio from which on it seeds slowly (`Settings.slowSeeding`). */
  readonly slowed: boolean
  readonly labels: readonly string[]
  /** In which its files, or its own folder, lie. */
  readonly folder: string
}

export type AgentRow = {
  readonly name: string
  readonly version: string
  /** Where peers reach it; 0: nowhere. */
  readonly listenPort: number
  readonly downBytesPerSecond: number
  readonly upBytesPerSecond: number
  /** In force now; null: none. */
  readonly downLimit: number | null
  readonly upLimit: number | null
  /** The alternative limits are those in force. */
  readonly alternative: boolean
  /** On the download folder's disk; null: not to be said. */
  readonly freeBytes: number | null
  /** Answering nodes; null: the DHT is off. */
  readonly dhtNodes: number | null
  /** It runs beside a cluster, and hands calls of that on. */
  readonly cluster: boolean
  /** The default announce URLs of `publish`. `/…` replaces a path that can hold a passkey. */
  readonly trackers: readonly string[]
}

export type FileRow = {
  /** Its place among the torrent's files, from 0; padding is not counted. */
  readonly file: number
  /** Below the torrent's folder, parts joined by `/`. */
  readonly path: string
  readonly sizeBytes: number
  /** 0 to 1. */
  readonly progress: number
  readonly priority: FilePriority
  /** The path on disk below `TorrentRow.folder`, if it differs from the torrent's name and `path`. */
  readonly savedAs?: string
}

/** A file that `remove`, `move` or `rename` has left where it was. */
export type KeptFile = {
  /** Absolute path on the agent's machine. */
  readonly path: string
  /**
   * | adopted     | The agent did not create the file.                                       |
   * | modified    | Another program has changed or replaced the file.                        |
   * | shared      | Another torrent uses the file.                                           |
   * | outside     | A symbolic link leads out of the directories that the agent may change.  |
   * | unreachable | `path` is the torrent's directory, which is missing.                     |
   * | symlink     | The file is behind a symbolic link.                                      |
   * | readonly    | A move cannot delete the source, because its directory is read-only.     |
   * | duplicate   | The target of a move already had the same bytes.                         |
   */
  readonly reason:
    | 'adopted'
    | 'modified'
    | 'shared'
    | 'outside'
    | 'unreachable'
    | 'symlink'
    | 'readonly'
    | 'duplicate'
}
/** `kept` lists at most 100 of the `keptCount` files. */
export type KeptFiles = { readonly kept: readonly KeptFile[]; readonly keptCount: number }
/** `deleted` is a number of files. */
export type Removed = KeptFiles & { readonly deleted: number }

export type PeerRow = {
  /** `ADDRESS:PORT`. */
  readonly peer: string
  /** What it calls itself: untrusted text of at most 63 bytes; null: it did not say. */
  readonly name: string | null
  /** Program and version, by its extended handshake or peer_id; untrusted, too. */
  readonly client: string
  readonly source: string
  readonly incoming: boolean
  readonly encrypted: boolean
  readonly progress: number
  readonly downBytesPerSecond: number
  readonly upBytesPerSecond: number
  readonly downloadedBytes: number
  readonly uploadedBytes: number
  /** We ask it for blocks, and it lets us; it asks us, and we let it. */
  readonly downloading: boolean
  readonly uploading: boolean
  /**
   * Why it is let: its user pinned or boosted it; it gives us most (when all is here: takes most); it is its
   * turn, as it is everybody's; or there is room for all. Null: it is not.
   */
  readonly servedFor: 'pinned' | 'boosted' | 'merit' | 'turn' | 'room' | null
  /** Of all peers at its address. */
  readonly priority: PeerPriority
  /** Bytes a second; null: no limit of its own. */
  readonly downLimit: number | null
  readonly upLimit: number | null
}

export type TrackerRow = {
  readonly url: string
  readonly tier: number
  readonly state: 'waiting' | 'announcing' | 'working' | 'failing'
  /** Of the last failure; null: the last announce was answered. */
  readonly problem: string | null
  /** Which of several behind that URL answered last, as `ADDRESS:PORT`; null: none has. */
  readonly answeredBy: string | null
  readonly seeders: number | null
  readonly leechers: number | null
  /** Milliseconds since 1970; null: none is planned. */
  readonly nextAt: number | null
}

/** An HTTP server that has the torrent's files (BEP 19). */
export type WebSeedRow = {
  readonly url: string
  /** The last failure of the server as a whole, or null. */
  readonly problem: string | null
  /** Number of files that the server does not deliver correctly. */
  readonly failedFilesCount: number
  /** The first 100 of those files. `path` is as in `FileRow`. */
  readonly failedFiles: readonly { readonly path: string; readonly problem: string }[]
}

export type PieceMap = {
  readonly count: number
  readonly lengthBytes: number
  /** One bit a piece, high bit first as in BEP 3, in base64. */
  readonly have: string
  /** Pieces that have begun to arrive. */
  readonly begun: readonly number[]
  /**
   * Connected peers that have each piece, one byte a piece (255: that or more), in base64; null: not known.
   */
  readonly peers: string | null
}

/**
 * What happened since the agent started. `learnt`: peers have told what is in it; `disk`: it refused, and is
 * `ready` again; `wrong`: a piece; `banned`: a peer; `answers` and `silent`: a tracker.
 * `source`: the download of a magnet link's .torrent file (`xs`) failed.
 */
export type LogRow = {
  /** Milliseconds since 1970. */
  readonly at: number
  readonly what:
    | ('started' | 'paused' | 'learnt' | 'complete' | 'failed' | 'moved' | 'conflict')
    | ('disk' | 'ready' | 'wrong' | 'banned' | 'answers' | 'silent' | 'source')
  /** Which one, and why, in the agent's words or a stranger's; empty: there is no more to say. */
  readonly about: string
}

/** Parts that were not asked for, or did not change, are left out. */
export type Details = {
  readonly infoHash: string
  /** At first every file, later those that changed, each whole. */
  readonly files?: readonly FileRow[]
  /** Always all of them. */
  readonly peers?: readonly PeerRow[]
  readonly trackers?: readonly TrackerRow[]
  /** Sent with the `trackers` part. Empty unless the torrent is running. */
  readonly webSeeds?: readonly WebSeedRow[]
  readonly pieces?: PieceMap
  /** Always its newest lines, oldest first. */
  readonly log?: readonly LogRow[]
}

export type Listed = { readonly agent: AgentRow; readonly torrents: readonly TorrentRow[] }
export type Added = {
  readonly infoHash: string
  readonly name: string
  readonly known: boolean
  /** Present if the .torrent file supplied the metadata that a magnet link was waiting for. */
  readonly metadataAdded?: true
}
type HandedOn = {
  readonly magnet: string
  readonly torrent: string
  /** The number of announce URLs that were left out or lost their ticket. 0 with `tickets`. */
  readonly ticketsLeftOut: number
  /** The other top-level fields of the .torrent file that were left out, such as `url-list` and `comment`. */
  readonly fieldsLeftOut: readonly string[]
}
/** `torrent`: path of the .torrent file on the agent's machine. */
export type Published = HandedOn & { readonly infoHash: string }
/** `torrent`: bytes of the .torrent file in base64. */
export type Exported = HandedOn & { readonly name: string }
/**
 * `path`: to be asked of the control port by GET, until `expiresAt` (milliseconds since 1970); no token
 * needed.
 */
export type Media = { readonly path: string; readonly type: string; readonly expiresAt: number }
/** `bytes`: in base64, none after the end of the file. `sizeBytes`: of all of it. */
export type Stretch = { readonly bytes: string; readonly sizeBytes: number; readonly type: string }
export type Folder = {
  readonly path: string
  readonly entries: readonly { readonly name: string; readonly folder: boolean; readonly sizeBytes: number }[]
}

/** A browser or phone that may command the agent by a token of its own. */
export type DeviceRow = {
  readonly name: string
  /** Whose code it came by; null: it was made at the agent's machine. */
  readonly pairedBy: string | null
  /** Milliseconds since 1970. */
  readonly pairedAt: number
  readonly seenAt: number
  readonly connected: boolean
  /** The one that asks. */
  readonly own: boolean
}
export type Devices = { readonly devices: readonly DeviceRow[] }
/** By name. */
export type Revoked = { readonly revoked: readonly string[] }
/**
 * `origins`: where the page is to be had, such as `http://192.0.2.1:5550`, the likeliest for another device
 * first; `local`: from the agent's machine only. `relay`: where it is to be had through a tracker cluster,
 * and the agent's public key; null: nowhere.
 */
export type PairingOffer = {
  readonly code: string
  readonly expiresAt: number
  readonly origins: readonly string[]
  readonly local: boolean
  readonly relay: { readonly origin: string; readonly key: string } | null
}

/** The agent's public key, in base64url (RFC 8292). */
export type PushKey = { readonly publicKey: string }

/** What each command is answered with; the others: null. */
export type Results = {
  'push-key': PushKey
  add: Added
  remove: Removed
  move: KeptFiles
  rename: KeptFiles
  publish: Published
  export: Exported
  settings: Settings
  list: Listed
  show: Details
  media: Media
  read: Stretch
  browse: Folder
  pair: PairingOffer
  devices: Devices
  revoke: Revoked
}

export type ErrorCode =
  /** The command is not of this protocol's shape. */
  | 'malformed'
  /** No such torrent, file or peer. */
  | 'unknown'
  /** The agent may not reach that path or address. */
  | 'forbidden'
  /** It is understood, and not possible now, or at all. */
  | 'impossible'
  /** A limit is reached. */
  | 'busy'
  /** The agent's own fault; its log has more. */
  | 'internal'

export type Reply =
  | { readonly kind: 'reply'; readonly id: number; readonly result: Results[keyof Results] | null }
  | {
      readonly kind: 'reply'
      readonly id: number
      readonly error: { readonly code: ErrorCode; readonly message: string }
    }

/** The whole state: everything known before is void. */
export type State = { readonly kind: 'state'; readonly number: number } & Listed
/**
 * What changed since the message before, whose `number` is one less; after any other, ask for the whole state
 * by `subscribe`. At most four a second.
 */
export type Patch = {
  readonly kind: 'patch'
  readonly number: number
  readonly agent?: Partial<AgentRow>
  /** Changed members; a torrent not seen before has all of them. */
  readonly torrents?: readonly (Pick<TorrentRow, 'infoHash'> & Partial<TorrentRow>)[]
  readonly removed?: readonly string[]
}

export type FromAgent =
  /** Comes first, unasked. */
  | { readonly kind: 'welcome'; readonly agent: AgentRow }
  | Reply
  | State
  | Patch
  | ({ readonly kind: 'details' } & Details)
  /** How far a command is that takes its time, 0 to 1. */
  | { readonly kind: 'progress'; readonly id: number; readonly progress: number }
