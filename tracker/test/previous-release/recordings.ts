// Unpacks the recordings in testdata/, which record.ts has made of earlier releases.

import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { zstdDecompressSync } from 'node:zlib'
import { createTempDir } from '../fixtures/process.ts'
import type { RecordedBackup, RecordedDataDirs } from './record.ts'

type Recording = {
  readonly folder: string
  readonly standalone: RecordedBackup
  readonly sharded: RecordedBackup
  readonly dataDirs: RecordedDataDirs
}

const TESTDATA = join(import.meta.dirname, 'testdata')

export const RECORDED_RELEASES = fs.readdirSync(TESTDATA).map((name) => name.replace('.tar.zst', ''))

export function unpackRecording(t: TestContext, release: string): Recording {
  const folder = createTempDir(t)
  const input = zstdDecompressSync(fs.readFileSync(join(TESTDATA, `${release}.tar.zst`)))
  execFileSync('tar', ['-xf', '-', '-C', folder], { input })
  return { folder, ...JSON.parse(fs.readFileSync(join(folder, 'expected.json'), 'utf8')) }
}
