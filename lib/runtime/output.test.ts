// Tests log output with a stalled reader or disk.

import assert from 'node:assert/strict'
import { Writable } from 'node:stream'
import { test } from 'node:test'
import { Output } from './output.ts'

test('bounds memory while the reader is stalled, and reports the number of dropped lines afterwards', async () => {
  const lines: string[] = []
  let take = (): void => {}
  const stream = new Writable({
    decodeStrings: false,
    highWaterMark: 1,
    write(chunk, _encoding, done) {
      lines.push(chunk)
      take = done
    },
  })
  const output = new Output(stream as unknown as NodeJS.WriteStream)
  const reported: number[] = []
  output.onRecovered = (count) => reported.push(count)
  const line = 'x'.repeat(64 * 1024)
  for (let i = 0; i < 100; i++) output.write(line)
  assert.ok(
    stream.writableLength <= 1024 * 1024 + 2 * line.length,
    `${stream.writableLength} bytes are buffered`,
  )
  const written = 100 - output.droppedLines
  while (lines.length < written || stream.writableLength > 0) {
    take()
    await new Promise(setImmediate)
  }
  assert.deepEqual(reported, [output.droppedLines])
})

test('holds the lines for a file up to a limit, and writes them in order afterwards', async () => {
  let written = ''
  const file = new Writable({
    write(chunk, _encoding, done) {
      written += chunk
      done()
    },
  })
  const output = new Output(file as unknown as NodeJS.WriteStream)
  const reported: number[] = []
  output.onRecovered = (count) => reported.push(count)
  const longLine = 'x'.repeat(1024 * 1024)
  for (const line of ['first', longLine, 'dropped']) {
    output.holdIfFile(true)
    output.write(line)
  }
  assert.equal(written, '')
  output.holdIfFile(false)
  output.write('last')
  await new Promise(setImmediate)
  assert.equal(written, `first${longLine}last`)
  assert.deepEqual(reported, [1])
})
