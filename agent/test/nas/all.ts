// What happens to a library on a NAS: tools change the files' metadata, link to them and delete torrents.
// nas.slow.test.ts runs these cases on the local file system, and nas-mergerfs.slow.test.ts on mergerfs.

import { describe } from 'node:test'
import { CONCURRENT_TEST_OPTIONS, Fixture } from '../fixtures/ownership.ts'
import { testDeletedFiles, testKeptFiles, testSharedPaths } from './deleting.ts'
import { CONFIG, type Start } from './helpers.ts'
import { testChangedMetadata, testDoubtedFiles, testHoles, testVersions } from './reading.ts'
import { testConflicts, testResuming } from './repairing.ts'

/** Registers all cases. `mount` may put another file system on the fixture's download directory. */
export function testNasCases(mount: (f: Fixture) => void = () => {}): void {
  const start: Start = async (t, files = {}) => {
    const f = await Fixture.createWithoutAgent(t)
    mount(f)
    f.writeFiles(files)
    await f.restartAgent(CONFIG)
    return f
  }
  // These tests count what the whole process hashes, so they run one at a time.
  describe('changed metadata', () => testChangedMetadata(start))
  describe('doubted files', () => testDoubtedFiles(start))
  describe('doubted files of each version', () => testVersions(start))
  describe('holes', () => testHoles(start))
  describe('deleteFiles frees the space', CONCURRENT_TEST_OPTIONS, () => testDeletedFiles(start))
  describe('deleteFiles keeps', CONCURRENT_TEST_OPTIONS, () => testKeptFiles(start))
  describe('deleteFiles and paths that others use', CONCURRENT_TEST_OPTIONS, () => testSharedPaths(start))
  describe('resuming in place', CONCURRENT_TEST_OPTIONS, () => testResuming(start))
  describe('repair and keep both', CONCURRENT_TEST_OPTIONS, () => testConflicts(start))
}
