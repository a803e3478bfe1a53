// Measures `skep download` of many small files through a distant nginx: from a short link, beside the link's
// ZIP, and from an ordinary web seed. Each time is that of the whole process.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { startNginx, unpackNginx } from '@skep/testing/harness/nginx.ts'
import { runProgram, startProgram } from '@skep/testing/harness/processes.ts'
import { skepCommand } from '@skep/testing/harness/skep.ts'
import type { Bench, Scenario } from '../runner.ts'
import { addHost } from './wan/internet.ts'

const FILE_BYTES = 4000
const TIMEOUT_MS = 600_000

async function measureLinks(bench: Bench, roundTripMs: number): Promise<void> {
  const line = { upMegabits: 1000, downMegabits: 1000, delayMs: roundTripMs / 4 }
  await using cleanup = new AsyncDisposableStack()
  const far = await addHost(bench.suite.folder, line, cleanup)
  const near = await addHost(bench.suite.folder, line, cleanup)
  const [files, output] = [join(far.folder, 'files'), join(near.folder, 'output')]
  const count = bench.parameter('files', 1000, 20)
  for (let i = 0; i < count; i++) writeFileSync(join(files, `${i}.bin`), randomBytes(FILE_BYTES))
  const env = { PATH: process.env.PATH, HOME: near.folder }
  const run = async (command: string[]) => {
    const { code, err } = await runProgram([...near.enter, ...command], { env, timeoutMs: TIMEOUT_MS })
    assert.equal(code, 0, err)
  }

  const proxies = bench.checkouts.map(
    (_, i) => `location /${i}/ { proxy_pass http://127.0.0.1:${6880 + i}/; }`,
  )
  const nginx = await startNginx(far.folder, `listen 80; root ${far.folder}; ${proxies.join(' ')}`, far.enter)
  cleanup.defer(nginx.stop)
  const subjects = []
  for (const [i, { name, tree }] of bench.checkouts.entries()) {
    const [base, log] = [`http://${far.address}/${i}`, join(far.folder, `${i}.log`)]
    const share = skepCommand(['share', files, `--link-url=${base}`, `--link-port=${6880 + i}`], { tree })
    const sender = startProgram([...far.enter, ...share], { env, log })
    cleanup.defer(sender.stop)
    const link = await sender.until('the link', TIMEOUT_MS, () =>
      new RegExp(`${base}/[\\w-]{22}`).exec(readFileSync(log, 'utf8'))?.at(0),
    )
    // The same torrent, with nginx's own files as its only source.
    const torrent = join(near.folder, `${i}.torrent`)
    await run(['curl', '-sSf', '-o', torrent, `${link}/torrent`])
    const webSeed = `http://${far.address}/`
    const field = Buffer.from(`8:url-list${webSeed.length}:${webSeed}e`)
    writeFileSync(torrent, Buffer.concat([readFileSync(torrent).subarray(0, -1), field]))
    const download = (source: string) => skepCommand(['download', source, '--lan', '-o', output], { tree })
    subjects.push(
      { name, measure: 'link, s', command: download(link) },
      { name, measure: 'web seed, s', command: download(torrent) },
      { name, measure: 'ZIP, s', command: ['curl', '-sSf', '-o', join(output, 'zip'), `${link}/zip`] },
    )
  }
  await bench.compare(`${count} files, ${roundTripMs} ms`, subjects, async ({ measure, command }) => {
    mkdirSync(output)
    const startMs = performance.now()
    await run(command)
    const seconds = (performance.now() - startMs) / 1000
    if (command[0] !== 'curl') await run(['diff', '-r', files, join(output, 'files')])
    rmSync(output, { recursive: true })
    return { [measure]: seconds }
  })
}

export const LINK_SCENARIOS: readonly Scenario[] = [0, 30, 100].map((roundTripMs) => ({
  name: `link/${roundTripMs}ms`,
  description: `skep download of 1,000 files of 4 kB through nginx, with a round trip of ${roundTripMs} ms`,
  rounds: 3,
  ...(roundTripMs !== 30 && { whenQuick: 'omitted' }),
  prepare: unpackNginx,
  run: (bench) => measureLinks(bench, roundTripMs),
}))
