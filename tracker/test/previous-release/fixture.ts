// Unpacks what an earlier release wrote (see upgrade.slow.test.ts).

import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { zstdDecompressSync } from 'node:zlib'
import { createTempDir } from '../fixtures/process.ts'
import type { Observed, Secrets } from './scenario.ts'

type Expected = {
  readonly secrets: Record<'single' | 'cluster', Secrets[]>
  readonly observed: Record<'single' | 'cluster', Observed>
  readonly digests: Record<string, string[]>
}

export function unpackFixture(t: TestContext, release = '0.6.0'): Expected & { readonly folder: string } {
  const folder = createTempDir(t)
  const input = zstdDecompressSync(fs.readFileSync(join(import.meta.dirname, `testdata/${release}.tar.zst`)))
  execFileSync('tar', ['-xf', '-', '-C', folder], { input })
  return { folder, ...JSON.parse(fs.readFileSync(join(folder, 'expected.json'), 'utf8')) }
}
