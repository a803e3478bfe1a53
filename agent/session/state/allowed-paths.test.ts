// Tests that paths in commands cannot escape the allowed directories.

import assert from 'node:assert/strict'
import { mkdir, mkdtemp, realpath, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { WriteBoundary } from '../../storage/guard/boundary.ts'
import { AllowedPaths } from './allowed-paths.ts'
import { CommandError } from './command-error.ts'

test('accepts only paths that resolve to a location inside the allowed directories', async (t) => {
  const top = await realpath(await mkdtemp(join(tmpdir(), 'skep-places-')))
  t.after(() => rm(top, { recursive: true }))
  const [downloads, shared] = [join(top, 'downloads'), join(top, 'shared')]
  for (const folder of [downloads, shared, join(top, 'downloads-of-others')]) await mkdir(folder)
  await writeFile(join(top, 'secret'), '')
  await writeFile(join(shared, 'film'), 'four')
  await symlink(top, join(downloads, 'up'))
  await symlink(shared, join(downloads, 'there'))
  await symlink(join(top, 'not-yet'), join(downloads, 'dangling'))
  const allowedPaths = new AllowedPaths(new WriteBoundary([downloads, shared]))

  assert.equal(await allowedPaths.resolveAllowedPath(downloads), downloads)
  assert.equal(await allowedPaths.resolveAllowedPath('new/folder'), join(downloads, 'new/folder'))
  assert.equal(await allowedPaths.resolveAllowedPath(join(downloads, 'there/film')), join(shared, 'film'))
  for (const path of [
    '..',
    '../secret',
    '/etc/passwd',
    'up/secret',
    'up/new',
    'dangling',
    'dangling/x',
    'a\0b',
    join(top, 'downloads-of-others'),
  ])
    await assert.rejects(allowedPaths.resolveAllowedPath(path), CommandError, path)

  const { entries } = await allowedPaths.listDirectory(downloads)
  assert.deepEqual(entries, [{ name: 'there', folder: true, sizeBytes: 0 }])
  assert.deepEqual((await allowedPaths.listDirectory(shared)).entries, [
    { name: 'film', folder: false, sizeBytes: 4 },
  ])
  assert.deepEqual((await allowedPaths.listDirectory(undefined)).entries.length, 2)
  await assert.rejects(allowedPaths.listDirectory(top), CommandError)
})
