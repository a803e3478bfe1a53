// A program that uses the library, for library.slow.test.ts. It must print nothing but its last line, and end
// by itself.

import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { mock } from 'node:test'

function processState() {
  return {
    Headers,
    http: Object.getOwnPropertyNames(process.getBuiltinModule('node:http')),
    listeners: process.eventNames().filter((name) => /^SIG|^un|exit/.test(String(name))),
    umask: process.umask(),
    title: process.title,
    exitCode: process.exitCode,
  }
}

const before = processState()
const { connectTracker, startTracker } = await import('../library.ts')
const LOCAL = { hosts: ['127.0.0.1'], udpPort: 0, httpPort: 0 }
const PUBLICATION = {
  infoHash: new Uint8Array(20).fill(1),
  peerId: new Uint8Array(20),
  port: 1,
  name: 'a',
  sizeBytes: 1n,
}

const SCENARIOS: Record<string, () => Promise<void>> = {
  async two() {
    await using first = await startTracker(LOCAL)
    await using second = await startTracker({ ...LOCAL, publicUrls: ['example.org'] })
    assert.match(
      first.announceUrls.join(' '),
      /^udp:\/\/127.0.0.1:\d+\/announce http:\/\/127.0.0.1:\d+\/announce$/,
    )
    assert.match(second.announceUrls[0]!, /^udp:\/\/example.org:/)
    await connectTracker(first.url).tracker.publish(PUBLICATION)
    const lists = [first, second].map((each) => connectTracker(each.url, each).tracker.listSwarms({}))
    assert.deepEqual(
      (await Promise.all(lists)).map(({ totalCount }) => totalCount),
      [1, 0],
    )
    const { text } = await connectTracker(first.url, first).cluster.addToken({ name: 'ada', role: 1 })
    await connectTracker(first.url, { token: text }).cluster.status({})
    await assert.rejects(
      connectTracker(first.url, { token: second.token }).tracker.listSwarms({}),
      /unauthenticated/,
    )
    assert.equal((await fetch(`${second.url}/metrics`)).status, 200)
    assert.deepEqual(processState(), before)
  },
  async restart() {
    const options = { ...LOCAL, dataDir: join(tmpdir(), 'kept') }
    const abort = new AbortController()
    const first = await startTracker({ ...options, signal: abort.signal })
    await connectTracker(first.url).tracker.publish(PUBLICATION)
    await assert.rejects(startTracker(options), /in use|locked|another/)
    abort.abort()
    assert.equal(await first.closed, null)
    await using second = await startTracker(options)
    const { tracker, cluster } = connectTracker(second.url, second)
    assert.equal((await tracker.listSwarms({})).totalCount, 1)
    await cluster.stop({})
    assert.equal(await second.closed, null)
  },
  async failedStarts() {
    await assert.rejects(startTracker({ udpPort: 70_000 }), {
      code: 'invalid-option',
      message: /^udpPort is 70000: it must be a port/,
    })
    await assert.rejects(startTracker({ ...LOCAL, signal: AbortSignal.timeout(20) }), {
      name: 'TimeoutError',
    })
    await using first = await startTracker(LOCAL)
    const [udpPort, httpPort, controlPort] = [first.announceUrls[0]!, first.url, first.controlUrl].map(
      (url) => Number(new URL(url).port),
    )
    for (const taken of [{ udpPort: udpPort! }, { httpPort: httpPort! }, { controlPort: controlPort! }])
      await assert.rejects(startTracker({ ...LOCAL, ...taken }), { code: 'port-in-use', message: /in use/ })
    // A slow start finds a used HTTP port when a timer opens the startup server. A fast one finds it later.
    mock.timers.enable({ apis: ['setTimeout'] })
    await assert.rejects(startTracker({ ...LOCAL, httpPort: httpPort! }), /in use/)
    mock.timers.reset()
  },
  async fatalError() {
    const workers: import('node:worker_threads').Worker[] = []
    process.on('worker', (worker) => workers.push(worker))
    const tracker = await startTracker(LOCAL)
    await workers.find(({ threadName }) => threadName === 'replica')!.terminate()
    assert.ok((await tracker.closed) instanceof Error)
    await tracker.close()
  },
}

await SCENARIOS[process.argv[2]!]!()
assert.deepEqual(processState(), before)
console.log(`left: ${readdirSync(tmpdir())}`)
