// What the cases of a library on a NAS do to files and to the agent.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { until } from '@skep/testing/harness/wait.ts'
import type { Fixture } from '../fixtures/ownership.ts'

export const TIMEOUT_MS = 60_000
export const CONFIG = { qbittorrentApi: true }

export type Start = (t: TestContext, files?: Record<string, Buffer>) => Promise<Fixture>

export function replaceWithCopy(path: string, cpFlag: '-a' | '-r'): void {
  execFileSync('cp', [cpFlag, path, `${path}.new`])
  fs.rmSync(path, { recursive: true })
  fs.renameSync(`${path}.new`, path)
}

/** Waits until `stat` shows a change. mergerfs hides one that was made under another name for a second. */
export async function changeVisibly(path: string, change: (path: string) => void): Promise<void> {
  const ctime = (): bigint => fs.statSync(path, { bigint: true }).ctimeNs
  const before = ctime()
  change(path)
  await until('the ctime changes', TIMEOUT_MS, () => ctime() !== before)
}

/** Deletes a torrent as Sonarr does. Returns the reasons that the web UI gets for the kept files. */
export async function deleteWithFiles(f: Fixture, { infoHash }: { infoHash: string }): Promise<string[]> {
  const keptFiles = async () => (await f.client.request({ command: 'list' })).agent.keptFiles ?? []
  const before = new Set((await keptFiles()).map(({ path, reason }) => path + reason))
  const token = fs.readFileSync(join(f.baseDir, 'data/control-token'), 'utf8').trim()
  const { status } = await fetch(`http://${f.addresses.control}/api/v2/torrents/delete`, {
    method: 'POST',
    headers: { authorization: `Bearer ${token}` },
    body: new URLSearchParams({ hashes: infoHash, deleteFiles: 'true' }),
  })
  assert.equal(status, 200)
  return (await keptFiles()).flatMap(({ path, reason }) => (before.has(path + reason) ? [] : reason))
}
