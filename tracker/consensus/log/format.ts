// The file FORMAT of a log directory. It is checked before anything else, because opening the store writes.

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { crc32 } from 'node:zlib'
import { LogDamaged, LogFormatUnsupported } from './log.ts'

/** Returns a format's name followed by its CRC-32, which distinguishes another release's file from damage. */
export function formatFileOf(name: string): string {
  return `${name} ${crc32(name)}\n`
}

/** A result of `formatFileOf`, written out so that small commands need not load zlib. */
export const FORMAT_FILE_CONTENTS = 'skep log 3 classic-level 2445852940\n'

/**
 * Returns true if `dir` has a format file. Throws LogFormatUnsupported if it names another format, and
 * LogDamaged if its checksum is wrong.
 */
export function checkLogFormat(dir: string): boolean {
  const path = join(dir, 'FORMAT')
  if (!existsSync(path)) return false
  const found = readFileSync(path, 'utf8')
  if (found === FORMAT_FILE_CONTENTS) return true
  if (found !== formatFileOf(found.slice(0, found.lastIndexOf(' '))))
    throw new LogDamaged(`${dir}, file FORMAT`, 'the checksum of the FORMAT file does not match')
  throw new LogFormatUnsupported(
    `${dir} has the log format "${found.trim()}", but this version reads "${FORMAT_FILE_CONTENTS.trim()}". ` +
      'Nothing was changed. Run the version that wrote it, or choose another --data-dir.',
  )
}
