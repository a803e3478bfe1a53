// Measures `skep download` beside aria2 and the WebTorrent library: each whole process, from its start to its
// exit, with default settings. A libtorrent seeder on loopback has the file.

import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { installPrograms } from '@skep/testing/harness/install.ts'
import { Libtorrent } from '@skep/testing/harness/libtorrent.ts'
import { runProgram } from '@skep/testing/harness/processes.ts'
import { skepCommand } from '@skep/testing/harness/skep.ts'
import { webTorrentPackages } from '@skep/testing/tools/packages.ts'
import type { Bench, Scenario } from '../runner.ts'
import { makeContent } from './content.ts'
import { PageReserve } from './page-reserve.ts'
import { openTracker } from './tracker.ts'

const MIB = 1024 ** 2
const SEEDER_PORT = 7000
const TIMEOUT_MS = 300_000
const WEBTORRENT_SCRIPT = `
  const [packages, torrent, path] = process.argv.slice(1)
  const { default: WebTorrent } = await import(packages + '/node_modules/webtorrent/index.js')
  const client = new WebTorrent()
  client.add(torrent, { path }).on('done', () => client.destroy(() => process.exit(0)))`

async function measureDownloads(bench: Bench): Promise<void> {
  const bytes = bench.parameter('megabytes', 1024, 32) * MIB
  const tracker = bench.adopt(await openTracker('127.0.0.1'), ({ close }) => close())
  const folder = bench.newFolder('seeder')
  const { torrentFilePath: torrent, infoHash } = makeContent(folder, 'file', bytes, MIB, tracker.url)
  const dir = join(bench.suite.folder, 'download')
  const rivals = {
    aria2: async () => ['aria2c', '--no-conf', '--seed-time=0', `--dir=${dir}`, torrent],
    webtorrent: async () => [
      process.execPath,
      '--eval',
      WEBTORRENT_SCRIPT,
      await webTorrentPackages(),
      torrent,
      dir,
    ],
  }
  const subjects = [
    ...bench.checkouts.map(({ name, tree }) => ({
      name,
      command: async () => skepCommand(['download', torrent, '-o', dir], { tree }),
    })),
    ...Object.entries(rivals)
      .filter(([name]) => bench.options.rivals.includes(name))
      .map(([name, command]) => ({ name, command })),
  ]
  // The first start of a checkout builds its bundle.
  for (const { tree } of bench.checkouts) await runProgram(skepCommand(['download', '--help'], { tree }))
  await bench.compare(`${bytes / MIB} MiB`, subjects, async ({ command }) => {
    tracker.clearSwarms()
    const options = { folder, listen: `0.0.0.0:${SEEDER_PORT}`, sources: [torrent], flags: ['seed_mode'] }
    const { program } = new Libtorrent(options, `${folder}.log`)
    try {
      await tracker.waitForCompletion(SEEDER_PORT, infoHash.toHex())
      new PageReserve(bench.suite.folder, bytes).close()
      const timed = [
        'bash',
        '-c',
        'TIMEFORMAT="%R %U %S"; time "$@" >/dev/null',
        'bash',
        ...(await command()),
      ]
      const env = { PATH: process.env.PATH, HOME: bench.newFolder('home') }
      const { code, err } = await runProgram(timed, { env, timeoutMs: TIMEOUT_MS })
      assert.equal(code, 0, err)
      assert.equal((await runProgram(['cmp', join(folder, 'file'), join(dir, 'file')])).code, 0)
      const [wall, user, system] = err.trim().split('\n').at(-1)!.split(' ').map(Number)
      return { 'wall time, s': wall!, 'CPU time, s': user! + system! }
    } finally {
      await program.stop()
      rmSync(dir, { recursive: true, force: true })
    }
  })
}

export const DOWNLOAD_SCENARIO: Scenario = {
  name: 'download',
  description: 'skep download from a libtorrent seeder: the whole process, with default settings',
  async prepare({ rivals }) {
    await Libtorrent.install()
    if (rivals.includes('aria2')) installPrograms('aria2c')
    if (rivals.includes('webtorrent')) await webTorrentPackages()
  },
  run: measureDownloads,
}
