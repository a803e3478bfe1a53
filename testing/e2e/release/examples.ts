// Runs the library's examples, which are in the parent directory with the npm package. main.ts starts this
// script in a network namespace. Each example must end by itself.
//
// Usage: node examples.ts NODE, where NODE is the Node.js binary to test.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { runProgram, spawnProgram } from '@skep/testing/harness/processes.ts'
import { until } from '@skep/testing/harness/wait.ts'

const NODE = process.argv[2]!
const SKEP = '../node_modules/skep/skep.js'
const TEXT = randomBytes(500_000).toString('hex')

/** Runs Node.js and returns its output. Nothing may be written to standard error. */
async function node(args: readonly string[], env = process.env): Promise<string> {
  const { code, out, err } = await runProgram([NODE, ...args], { env })
  assert.deepEqual([code, err], [0, ''], `${args.join(' ')}: ${err}`)
  return out
}

mkdirSync('files')
for (const name of ['a.txt', 'b.txt']) writeFileSync(`files/${name}`, TEXT)
assert.ok((await node(['../share.ts', 'files/a.txt'])) === TEXT, 'share.ts prints the file')

const link = await spawnProgram([NODE, SKEP, 'share', 'files']).nextLine()
assert.match(await node(['../download.ts', link]), /saved in .*downloads\/files\n$/)
assert.ok(readFileSync('downloads/files/a.txt', 'utf8') === TEXT, 'download.ts saves the file')

const start = spawnProgram([NODE, SKEP, 'start'])
await start.waitFor('the web UI', () => /Web UI/.exec(start.text()) ?? undefined)
await runProgram([NODE, SKEP, 'agent', 'publish', 'downloads/files', '--data-dir', 'skep-data'])
const env = { SKEP_AGENT_TOKEN: readFileSync('skep-data/agent/control-token', 'utf8').trim() }
await until('remote.ts lists the seeder', 60_000, async () =>
  /^files: seeding, seeders: [1-9]/.test(await node(['../remote.ts'], env)),
)
// The namespace ends the other processes.
process.exit(0)
