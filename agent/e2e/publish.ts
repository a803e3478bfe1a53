// Each real client downloads a directory that `skep agent publish` published with its default options.

import { randomBytes } from 'node:crypto'
import { mkdirSync, writeFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { Client } from '@skep/testing/harness/clients/programs.ts'
import { until } from '@skep/testing/harness/wait.ts'
import type { PublishResult } from '@skep/wire/agent/control.ts'
import { runAgentCommand } from './control.ts'
import { type Scenario, TRACKER_URL } from './fixture.ts'

const DOWNLOAD_TIMEOUT_MS = 60_000

/**
 * Sizes in bytes by path. There are empty files at the start, in the middle and at the end, an executable,
 * and names whose order depends on whether paths are compared as a whole or by component.
 */
const FILE_SIZES = {
  '0 empty': 0,
  'Zebra.bin': 16_384,
  'album/disc 1/01 Ñandú.flac': 700_001,
  'album/disc 1/empty': 0,
  'album/disc 2/deep/er/02.flac': 300_000,
  'album.txt': 1,
  'run.sh': 40,
  'z/empty': 0,
}

export function defaultPublishScenario(client: Client): Scenario {
  return {
    name: `default publish to ${client.name}`,
    async run(fixture) {
      const [downloads, target] = [join(fixture.folder, 'whole'), join(fixture.folder, 'arrives')]
      const files = Object.entries(FILE_SIZES).map(
        ([path, size]) => [join('set', path), randomBytes(size)] as const,
      )
      for (const [path, bytes] of files) {
        mkdirSync(dirname(join(downloads, path)), { recursive: true })
        writeFileSync(join(downloads, path), bytes, { mode: path.endsWith('.sh') ? 0o755 : 0o644 })
      }
      const extraFlags = ['--dht', 'off', '--lsd', 'off', '--tracker', TRACKER_URL]
      const agent = await fixture.startAgent('publisher', 0, { downloads, extraFlags })
      const { infoHash, torrent } = await runAgentCommand<PublishResult>(
        agent,
        'publish',
        join(downloads, 'set'),
      )
      await fixture.waitForSeeder(Uint8Array.fromHex(infoHash))
      fixture.startClient(client, 1, torrent, target, false)
      // Transmission 3.00 accepts empty files and completes the torrent, but does not create them.
      const expected = files.filter(([, bytes]) => bytes.length > 0 || client.name !== 'transmission')
      await until(`${client.name} has all files`, DOWNLOAD_TIMEOUT_MS, async () => {
        for (const [path, bytes] of expected)
          if (!(await readFile(join(target, path)).catch(() => null))?.equals(bytes)) return undefined
        return true
      })
      return `${expected.length} files are identical`
    },
  }
}
