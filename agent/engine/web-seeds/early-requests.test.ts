// Tests which files are requested before their turn.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { EarlyRequestLimit, EarlyRequests } from './early-requests.ts'

const LARGE_FILE = 10
const contents = {
  files: Array.from({ length: 20 }, (_, i) => ({ lengthBytes: i === LARGE_FILE ? 1e7 : 100 })),
} as unknown as Contents

test('the web seeds of a server share its early requests, which end at a large file', () => {
  const open = new Set<string>()
  const [a, b] = ['a', 'b'].map((name) => {
    const options = { url: `http://early.test/${name}`, contents, earlyRequestLimit: new EarlyRequestLimit() }
    return new EarlyRequests(options, async ({ fileIndex }, signal) => {
      open.add(name + fileIndex)
      signal.onabort = () => open.delete(name + fileIndex)
    })
  })
  const read = (requests: EarlyRequests<void>, file: number) => {
    const ranges = contents.files.map((_, fileIndex) => ({
      fileIndex,
      offsetInFile: 0,
      lengthBytes: 100,
      offsetInRequestedRange: 0,
    }))
    requests.update(file, ranges.slice(file))
    return [...open].join()
  }
  assert.equal(read(a!, 6), 'a7,a8,a9')
  assert.equal(read(b!, 0), 'a7,a8,a9,b1,b2')
  assert.equal(read(a!, LARGE_FILE), 'b1,b2')
  assert.equal(read(b!, 0), 'b1,b2,b3,b4,b5')
  b!.cancel()
  assert.equal(open.size, 0)
})
