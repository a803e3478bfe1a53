// Fuzz targets for the profiles that `skep agent import` reads. A damaged file must be rejected with a
// message for the user, and an accepted torrent must have no path that leaves its directory.

import { normalize } from 'node:path'
import { parseCategories, parseQbittorrentTorrent } from '@skep/agent/commands/import/qbittorrent.ts'
import { decodeResumeFile, ProfileError } from '@skep/agent/commands/import/saved-torrent.ts'
import { parseTransmissionTorrent } from '@skep/agent/commands/import/transmission.ts'
import { readTorrent } from '@skep/agent/session/sources.ts'
import { CommandError } from '@skep/agent/session/state/command-error.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import { type ImportedTorrent, importedTorrentSchema } from '@skep/wire/agent/import.ts'
import { type Encodable, encode } from '@skep/wire/bittorrent/bencode.ts'
import * as v from 'valibot'
import { mutateBytes, mutateText } from '../../fuzz/targets/mutate.ts'
import { defineTarget, type FuzzTarget } from '../../fuzz/targets/parsers.ts'

const MAX_BYTES = 4000
const FILES = [40_000, 0, 50_000].map((length, i) => ({ length, path: [`${i}.bin`] }))
const TORRENT = encode({
  info: { name: 'a', 'piece length': 32_768, pieces: new Uint8Array(60), files: FILES },
})
const QBITTORRENT_FIELDS = {
  'info-hash': new Uint8Array(20).fill(1),
  'file-version': 1,
  save_path: '/downloads',
  pieces: Uint8Array.of(1, 0, 1),
  mapped_files: ['a/new.bin.!qB', '', 'b/2.bin'],
  file_priority: [1, 0, 7],
  trackers: [['http://tracker.example/announce']],
  added_time: 1_700_000_000,
  'qBt-category': 'tv',
  'qBt-tags': ['keep'],
  'qBt-ratioLimit': 2500,
}
const TRANSMISSION_FIELDS = {
  destination: '/downloads',
  progress: { blocks: Uint8Array.of(0xf4) },
  files: ['a/new.bin', 'a/1.bin', 'a/2.bin'],
  dnd: [0, 1],
  priority: [1, 0, -1],
  'added-date': 1_700_000_000,
  'ratio-limit': { 'ratio-mode': 1, 'ratio-limit': '2.500000' },
  'speed-limit-up': { 'use-speed-limit': 1, 'speed-Bps': 5 },
}
const ODD_VALUES: readonly Encodable[] = [
  -1,
  0,
  2,
  2n ** 70n,
  '',
  'all',
  [],
  [[]],
  ['../x', '/x', 'a/./x'],
  {},
]

/** Returns a resume file in which one field has an unexpected value, or some bytes are damaged. */
function damagedResumeFile(random: Random, fields: Readonly<Record<string, Encodable>>): Uint8Array {
  if (random.below(2) === 0) return mutateBytes(random, encode(fields), MAX_BYTES)
  const keys = Object.keys(fields)
  return encode({
    ...fields,
    [keys[random.below(keys.length)]!]: ODD_VALUES[random.below(ODD_VALUES.length)],
  })
}

function ignoreRejection(parse: () => unknown): void {
  try {
    parse()
  } catch (error) {
    if (!(error instanceof ProfileError || error instanceof CommandError)) throw error
  }
}

function checkPaths(torrent: ImportedTorrent): void {
  if (!v.is(importedTorrentSchema, torrent)) return
  for (const { path } of torrent.files)
    if (path !== null && /^(\/|\.\.(\/|$))/.test(normalize(path))) throw new Error(`${path} was accepted`)
}

export function profileTargets(): FuzzTarget[] {
  return [
    defineTarget('qBittorrent resume files', (random, keep) => {
      const bytes = damagedResumeFile(random, QBITTORRENT_FIELDS)
      const [torrent, folders] = [
        random.below(4) === 0 ? null : TORRENT,
        { defaultFolder: '/', folderByCategory: new Map() },
      ]
      keep(bytes)
      ignoreRejection(() => checkPaths(parseQbittorrentTorrent(decodeResumeFile(bytes), torrent, 1, folders)))
    }),
    defineTarget('qBittorrent categories', (random, keep) => {
      const text = mutateText(random, '{"tv":{"save_path":"/tv"},"tv/old":{"save_path":""}}', MAX_BYTES)
      keep(text)
      ignoreRejection(() => parseCategories(text, '/downloads'))
    }),
    defineTarget('Transmission resume files', (random, keep) => {
      const bytes = damagedResumeFile(random, TRANSMISSION_FIELDS)
      keep(bytes)
      ignoreRejection(() =>
        checkPaths(parseTransmissionTorrent(decodeResumeFile(bytes), readTorrent(TORRENT), 1)),
      )
    }),
  ]
}
