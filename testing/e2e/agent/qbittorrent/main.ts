// Tests the agent's qBittorrent Web API against qBittorrent itself, and with the tools that use it.

import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { startFakeTracker } from '@skep/agent/discovery/trackers/sim/tracker.ts'
import { hasProgram } from '@skep/testing/harness/processes.ts'
import { nameListParser, print, runSuite, type Suite, suiteCommand } from '@skep/testing/harness/suite.ts'
import { makeContent, writeTorrent } from '@skep/testing/harness/torrent.ts'
import { reportMissingPrerequisite } from '@skep/testing/prerequisites.ts'
import { installPackages } from '@skep/testing/tools/packages.ts'
import { CONSUMERS } from './consumers.ts'
import { compareCpu } from './cpu.ts'
import { compareAlignment, compareCrossSeeding } from './cross-seed.ts'
import { compareSonarrSequence } from './differential.ts'
import { compareImported } from './imported.ts'
import { compareOrganizing } from './organizing.ts'
import { compareQbitManage } from './qbit-manage.ts'
import { startSkep } from './servers.ts'
import { compareSurface } from './surface.ts'

const COMPARISONS = {
  sonarr: compareSonarrSequence,
  organizing: compareOrganizing,
  surface: compareSurface,
  'cross-seed': compareCrossSeeding,
  qui: compareAlignment,
  'qbit-manage': compareQbitManage,
  imported: compareImported,
  cpu: compareCpu,
}
const SCENARIO_NAMES = [...Object.keys(COMPARISONS), ...Object.keys(CONSUMERS)]

async function runConsumers(suite: Suite, names: readonly string[]): Promise<void> {
  const tracker = await startFakeTracker()
  const server = await startSkep(join(suite.folder, 'agent'), { tracker: tracker.httpUrl })
  await server.logIn()
  for (const [i, name] of names.entries()) {
    const [home, fileName] = [join(suite.folder, `consumer-${i}`), `episode-${i}.mkv`]
    const torrentPath = join(home, 'episode.torrent')
    mkdirSync(home)
    const content = await makeContent(join(server.downloads, fileName), fileName, 100_000, i + 1)
    writeTorrent(torrentPath, content, [tracker.httpUrl])
    await suite.scenario(name, () =>
      CONSUMERS[name]!({ server, home, torrentPath, hash: content.infoHash.toHex() }),
    )
  }
  await server.program.stop()
  await tracker.close()
}

const command = suiteCommand('qbittorrent', "Tests the agent's qBittorrent Web API.")
  .option(
    '--full',
    'Also run qBittorrent 5.1, the real tools and the CPU comparison. They need Python and micromamba.',
  )
  .option('--only <names>', `Scenarios to run: ${SCENARIO_NAMES.join(', ')}.`, nameListParser(SCENARIO_NAMES))

await runSuite<{ full?: true; only?: string[] }>(command, {
  async prepare() {
    if (!hasProgram('qbittorrent-nox')) installPackages(['qbittorrent-nox'], print)
  },
  async run(suite, { full, only }) {
    if (!hasProgram('qbittorrent-nox')) {
      reportMissingPrerequisite('qbittorrent-nox', 'install the Debian package')
      return 'skipped'
    }
    const names = only ?? (full ? SCENARIO_NAMES : ['sonarr', 'organizing'])
    for (const [name, compare] of Object.entries(COMPARISONS))
      if (names.includes(name)) await suite.scenario(name, () => compare(join(suite.folder, name)))
    const consumers = names.filter((name) => name in CONSUMERS)
    return consumers.length === 0 ? undefined : await runConsumers(suite, consumers)
  },
})
