// Checks what the small commands load, because loading takes most of their time.
// @nightly

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { cachedBundleUrl } from '@skep/runtime/startup/bundle-cache.ts'
import { bareEnvironment } from '@skep/testing/harness/environment.ts'
import { runProgram } from '@skep/testing/harness/processes.ts'
import { THIS_TREE } from '@skep/testing/harness/release.ts'
import { SKEP } from '@skep/testing/harness/skep.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { createTempDir, LOCAL_FLAGS_WITH_JSON_LOGS, spawnSkep } from '@skep/tracker/test/fixtures/process.ts'

/** Prints the size of each loaded file, and the parts of Node.js that were loaded. */
const REPORTER = `
  const { statSync, writeSync } = process.getBuiltinModule('node:fs')
  const sizes = {}
  String.prototype.localeCompare = () => void process.moduleLoadList.push('collation')
  process.getBuiltinModule('node:module').registerHooks({
    load(url, context, next) {
      if (url.startsWith('file:')) sizes[url] = statSync(new URL(url)).size
      return next(url, context)
    },
  })
  process.on('exit', () => writeSync(2, JSON.stringify({ sizes, builtins: process.moduleLoadList })))`
const SLOW_BUILTIN_PATTERN = /undici|minimatch|collation|^NativeModule (http2|tls|zlib)$/

/** The most files and kilobytes that each command may load. */
const BUDGETS = [
  ['--version', 16, 120],
  ['--help', 16, 120],
  ['completion bash', 60, 700],
  ['agent list', 45, 600],
  ['ctl status', 65, 900],
  ['ctl token list', 70, 950],
  ['swarms list', 70, 900],
]

test('small commands load few files, and no slow module of Node.js that they can do without', async (t) => {
  // While another test's process builds the bundle, commands load the sources.
  await until('the bundle', 300_000, () => cachedBundleUrl(THIS_TREE.root) !== null)
  const cwd = createTempDir(t)
  const agent = {
    SKEP_AGENT: 'on',
    SKEP_AGENT_DHT: 'off',
    SKEP_AGENT_LSD: 'off',
    SKEP_AGENT_PORT_MAPPING: 'off',
  }
  const env = bareEnvironment({ XDG_STATE_HOME: cwd, NODE_V8_COVERAGE: '' })
  const flags = [...LOCAL_FLAGS_WITH_JSON_LOGS, '--agent-listen-port=0', '--agent-control-port=0']
  const skep = spawnSkep(t, ['start', ...flags], { cwd, env: { ...env, ...agent } })
  await skep.waitForOutput(/Web UI .*\n/)
  const node = [process.execPath, '--import', `data:text/javascript,${encodeURIComponent(REPORTER)}`]
  for (const [command, maxFiles, maxKilobytes] of BUDGETS)
    await t.test(command, async () => {
      const { code, err } = await runProgram([...node, SKEP, ...command.split(' ')], { cwd, env })
      assert.equal(code, 0, err)
      const { sizes, builtins } = JSON.parse(err.slice(err.indexOf('{"sizes"')))
      const files = Object.keys(sizes).length
      const kilobytes = Object.values(sizes).reduce((sum, size) => sum + size) / 1000
      t.diagnostic(`${files} files, ${kilobytes} kB`)
      assert.deepEqual(
        builtins.filter((name) => SLOW_BUILTIN_PATTERN.test(name)),
        [],
      )
      assert.ok(files <= maxFiles && kilobytes <= maxKilobytes, JSON.stringify(sizes, null, 2))
    })
  skep.child.kill('SIGTERM')
  await skep.ended
})
