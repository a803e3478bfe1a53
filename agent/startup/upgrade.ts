// Converts the state files of release 0.6.0 into the database, and moves them to the directory `0.6.0`. An
// interrupted conversion is undone and repeated, because 0.6.0 may have changed the files in between.

import { existsSync, readdirSync, readFileSync, renameSync, statSync } from 'node:fs'
import { basename, join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import { UsageError } from '@skep/runtime/command.ts'
import type { Logger } from '@skep/runtime/log.ts'
import { parseSettings } from '../session/state/settings.ts'
import { leftoverChange } from '../session/state/state-store.ts'
import { commitFileOf, copyPathOf } from '../storage/database/connection.ts'
import { type Change, createDatabase } from '../storage/database/table.ts'
import { fsyncDirectory } from '../storage/fs/atomic-write.ts'
import { makePrivateFolder, readFileIfExists } from '../storage/fs/state-files.ts'
import { ledgerPartKey } from '../storage/guard/ledger.ts'
import { parseDevicesFile } from './devices.ts'
import { parsePushState } from './push.ts'

/** Each file becomes the value whose key is its name without `.json`. Its function rejects invalid text. */
const GLOBAL_FILES: Readonly<Record<string, ((text: string, path: string) => unknown) | null>> = {
  'settings.json': parseSettings,
  'devices.json': parseDevicesFile,
  'push.json': parsePushState,
  'kept-files.json': null,
  'found-trackers.json': null,
  'mount-points': null,
  'pcp-nonce': null,
  'agent-id': null,
  dht: null,
}
const SUMMARIES_FILE = 'summaries.json.gz'
/** The .torrent files stay where they are, because `publish` has handed out their paths. */
const TORRENT_FILE_PATTERN = /^[0-9a-f]{40}\.(json|resume|files|resume-leftover)$/

function listTorrentFiles(dataDir: string): string[] {
  const folder = join(dataDir, 'torrents')
  return existsSync(folder) ? readdirSync(folder).filter((name) => TORRENT_FILE_PATTERN.test(name)) : []
}

/**
 * Throws `UsageError` if a torrent has run without an ownership ledger. The paths and owners of its files are
 * then unknown.
 */
export function rejectOlderState(dataDir: string): void {
  const folder = join(dataDir, 'torrents')
  const names = new Set(listTorrentFiles(dataDir))
  for (const name of names) {
    const [infoHash, extension] = name.split('.')
    if (extension !== 'resume' || names.has(`${infoHash}.files`)) continue
    // A crash during `import` or `remove` also leaves resume data without a ledger.
    const record = readFileIfExists(join(folder, `${infoHash}.json`))
    if (record === null || /"format":|"hasLedger":true/.test(String(record))) continue
    throw new UsageError(
      `cannot open ${dataDir}: torrent ${infoHash} last ran under a release that did not record file ownership. ` +
        `Nothing was changed. Use a new --data-dir, and add the .torrent files in ${folder} again`,
    )
  }
}

/** Creates the database at `path` if `dataDir` has state files. Rejects if it has both. */
export async function convertStateFiles(dataDir: string, path: string, log: Logger): Promise<void> {
  const [converted, moved] = [`${path}.converted`, `${path}.sources`]
  if (!existsSync(path)) {
    // In this order and its reverse, `rejectOlderState` never finds resume data without its ledger.
    for (const name of stateFilesIn(moved, listTorrentFiles(moved).sort()))
      if (!existsSync(join(dataDir, name))) renameSync(join(moved, name), join(dataDir, name))
    const names = listTorrentFiles(dataDir).sort().reverse()
    // Without torrents to convert, a database that has existed is restored instead.
    const hadDatabase = existsSync(copyPathOf(path)) || existsSync(`${path}.damaged`)
    if (!names.some(isRecord) && (hadDatabase || !existsSync(join(dataDir, 'agent-id')))) return
    await createDatabase(converted, (table) => table.commit(readStateFiles(dataDir, names, log)))
    await makePrivateFolder(join(moved, 'torrents'))
    const ofEarlierDatabase = [`${path}-wal`, copyPathOf(path), commitFileOf(path)].map((each) =>
      basename(each),
    )
    for (const name of stateFilesIn(dataDir, names, ofEarlierDatabase))
      renameSync(join(dataDir, name), join(moved, name))
    for (const folder of [join(dataDir, 'torrents'), dataDir]) await fsyncDirectory(folder)
    renameSync(converted, path)
  }
  if (listTorrentFiles(dataDir).some(isRecord))
    throw new UsageError(
      `cannot open ${dataDir}: release 0.6.0 has saved torrents there since the upgrade. To continue with only those, move ${path} elsewhere. To continue without them, move ${join(dataDir, 'torrents', '*.json')} elsewhere`,
    )
  if (!existsSync(moved)) return
  let archive = join(dataDir, '0.6.0')
  for (let n = 2; existsSync(archive); n++) archive = join(dataDir, `0.6.0-${n}`)
  renameSync(moved, archive)
  log.info({ path, archive }, 'converted the state files of release 0.6.0 into a database')
}

function isRecord(name: string): boolean {
  return name.endsWith('.json')
}

/** Returns the paths, relative to `dir`, of these files and of the global state files, if they exist. */
function stateFilesIn(dir: string, torrentFiles: string[], otherFiles: string[] = []): string[] {
  const inTorrents = torrentFiles.map((name) => join('torrents', name))
  return [...inTorrents, ...Object.keys(GLOBAL_FILES), SUMMARIES_FILE, ...otherFiles].filter((name) =>
    existsSync(join(dir, name)),
  )
}

function* readStateFiles(dataDir: string, names: readonly string[], log: Logger): Generator<Change> {
  for (const [name, validate] of Object.entries(GLOBAL_FILES)) {
    const bytes = readFileIfExists(join(dataDir, name))
    if (bytes === null) continue
    validate?.(String(bytes), join(dataDir, name))
    // A damaged cache is dropped.
    if (!name.endsWith('.json') || parseOrNull(() => bytes)) yield [name.replace('.json', ''), bytes]
  }
  const summaries = parseOrNull(() => gunzipSync(readFileSync(join(dataDir, SUMMARIES_FILE))))
  for (const name of names) {
    const [infoHash, extension] = name.split('.') as [string, string]
    const path = join(dataDir, 'torrents', name)
    if (extension === 'resume-leftover')
      yield leftoverChange(infoHash, readFileSync(path), statSync(path).mtimeMs)
    if (extension !== 'json') continue
    const [text, metainfo, resume, ledger] = ['json', 'torrent', 'resume', 'files'].map((extension) =>
      readFileIfExists(join(dataDir, 'torrents', `${infoHash}.${extension}`)),
    )
    const stored = parseOrNull(() => text)
    if (stored?.infoHash !== infoHash) {
      log.error({ path }, 'cannot convert a torrent, because its record is damaged')
      continue
    }
    const record = 'format' in stored ? stored : withCurrentNames(stored)
    // The summary has the later seeding times of an idle torrent, and its outline.
    const summary = summaries?.[infoHash]
    const lead = summary?.addedAt === record.addedAt ? summary.seedingSeconds - record.seedingSeconds : -1
    const outline = lead >= 0 ? summary.outline : undefined
    yield [`record/${infoHash}`, JSON.stringify({ ...record, ...(lead > 0 && summary), outline })]
    if (metainfo) yield [`metainfo/${infoHash}`, metainfo]
    if (resume) yield [`resume/${infoHash}`, resume]
    if (ledger) yield [ledgerPartKey(infoHash, 0), JSON.stringify(replayLedger(String(ledger)))]
  }
}

/** A record without `format` has other names for five keys. */
function withCurrentNames({ from, met, names, whole, origin, ...rest }: ReturnType<typeof JSON.parse>) {
  return {
    ...rest,
    previousFolders: from,
    recentPeers: met,
    customPaths: names,
    published: whole,
    origin: origin && { path: origin.path, fingerprint: origin.look },
  }
}

/** Applies the changes in a ledger file to the snapshot in its first line, up to a cut line. */
function replayLedger(text: string): unknown {
  const [ledger, ...changes] = text.split('\n').map((line) => parseOrNull(() => line))
  for (const change of ledger?.files && ledger.directories ? changes : []) {
    if (!change) break
    if (change.directory) ledger.directories.push(change.directory)
    else if ('region' in change) (ledger.regions ??= []).push(change.region)
    else if (change.file < ledger.files.length) ledger.files[change.file] = change.record
  }
  return ledger
}

function parseOrNull(read: () => unknown) {
  try {
    return JSON.parse(String(read()))
  } catch {
    return null
  }
}
