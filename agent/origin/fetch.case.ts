// Helpers for the tests that fetch from an origin.

import { readdir, readFile } from 'node:fs/promises'
import { join, relative } from 'node:path'
import type { TestContext } from 'node:test'
import { Origin } from '@skep/testing/origin.ts'
import type { HttpSource } from '@skep/wire/agent/datasets.ts'
import { newAddressPolicy } from '../network/address-policy.ts'
import { makeTempDir } from '../test/running-agent.case.ts'
import { type FetchOptions, OriginFetch } from './fetch.ts'

export async function startOrigin(t: TestContext): Promise<Origin> {
  const origin = await Origin.start()
  t.after(() => origin.close())
  return origin
}

/** Returns a source with one file per URL, named after the end of its path. */
export function sourceOf(urls: readonly string[], sha256?: string): HttpSource {
  return {
    kind: 'urls',
    files: urls.map((url) => ({ url, path: new URL(url).pathname.slice(1), sha256 })),
  }
}

/** Returns a fetch into a new directory. It may reach the internal addresses of `namedUrls`. */
export async function newFetch(t: TestContext, ...namedUrls: string[]) {
  const directory = join(await makeTempDir(t), 'files')
  const fetch = new OriginFetch(directory)
  return {
    directory,
    run: (source: HttpSource, options: Partial<FetchOptions> = {}) =>
      fetch.run(source, {
        addressPolicy: newAddressPolicy(namedUrls),
        userAgent: '',
        signal: t.signal,
        torrent: { version: 'hybrid', isDirectory: true },
        onBytes() {},
        ...options,
      }),
    files: () => readTree(directory),
  }
}

/** Returns the files below a directory by their relative paths. */
export async function readTree(directory: string): Promise<Record<string, Buffer>> {
  const files: Record<string, Buffer> = {}
  for (const entry of await readdir(directory, { recursive: true, withFileTypes: true })) {
    const path = join(entry.parentPath, entry.name)
    if (entry.isFile()) files[relative(directory, path)] = await readFile(path)
  }
  return files
}
