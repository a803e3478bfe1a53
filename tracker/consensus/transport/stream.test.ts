// Tests streams between members: ordering, resumption, backpressure, and independence from heartbeats.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MSG_HEARTBEAT } from '@skep/raft/message.ts'
import { raftMessageOf, type TestMember, withMembers } from './fixtures/tcp.ts'
import type { StreamSink } from './frames/types.ts'
import { BULK_CHANNEL, StreamFailed } from './frames/types.ts'

function decodeText(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString()
}

/** Returns a sink that collects chunks and asks to start at chunk `first`. */
function collectingSink(m: TestMember, firstNeededChunk = 0): { sink: StreamSink; chunks: Uint8Array[] } {
  const chunks: Uint8Array[] = []
  const sink: StreamSink = {
    firstNeededChunk,
    write: async (chunk) => {
      chunks.push(Uint8Array.from(chunk))
      m.recordEvent(`chunk ${chunks.length}`)
    },
    end: async () => m.recordEvent('whole'),
    onStreamBroken: (reason) => m.recordEvent(`broken: ${reason}`),
  }
  return { sink, chunks }
}

test('a stream arrives complete, and the receiver confirms its end', () =>
  withMembers([{}, {}], async (a, b) => {
    const { sink, chunks } = collectingSink(b!)
    let begun = ''
    b!.streamBeginHandler = (begin) => {
      begun = `${begin.from} ${decodeText(begin.streamMetadata)} ${begin.totalBytes}`
      return sink
    }
    const out = a!.transport.openStream(2, Buffer.from('entry 17'), 6_000_000)
    assert.equal(await out.firstNeededChunk, 0)
    for (let i = 0; i < 60; i++) await out.write(new Uint8Array(100_000).fill(i))
    await out.end()
    assert.equal(begun, '1 entry 17 6000000')
    assert.equal(b!.callbackEvents.at(-1), 'whole')
    assert.deepEqual(
      chunks.map((c) => [c.length, c[0], c[99_999]]),
      Array.from({ length: 60 }, (_, i) => [100_000, i, i]),
    )
  }))

test('a chunk is sent in pieces, which pings overtake and other bulk frames do not', () =>
  withMembers([{}, {}], async (a, b) => {
    const { sink, chunks } = collectingSink(b!)
    b!.streamBeginHandler = () => sink
    const out = a!.transport.openStream(2, new Uint8Array(0), 1)
    const chunk = Uint8Array.from({ length: 10_000 }, (_, i) => i)
    await out.write(chunk, async function* (bytes) {
      yield bytes.subarray(0, 5000)
      a!.transport.sendWebSocketRelay(2, new Uint8Array(1))
      // This one is dropped.
      a!.transport.sendProbe(2, BULK_CHANNEL, new Uint8Array(1))
      const pingedAtMs = performance.now()
      assert.deepEqual(a!.transport.pingMembers(), [2])
      await a!.waitUntil(() =>
        a!.pongs.some(({ member, sentAtMs }) => member === 2 && sentAtMs > pingedAtMs - 1),
      )
      assert.deepEqual([chunks, b!.receivedFrames], [[], []])
      yield bytes.subarray(5000)
    })
    await out.end()
    assert.deepEqual([chunks, b!.receivedFrames.length], [[chunk], 1])
  }))

test('a slow receiver applies backpressure without delaying heartbeats', () =>
  withMembers([{}, {}], async (a, b) => {
    let release = (): void => {}
    const { sink, chunks } = collectingSink(b!)
    const held = new Promise<void>((resolve) => {
      release = resolve
    })
    b!.streamBeginHandler = () => ({
      ...sink,
      write: async (chunk) => {
        await sink.write(chunk)
        await held
      },
    })
    const out = a!.transport.openStream(2, new Uint8Array(0), 1e9)
    let written = 0
    let stuck = false
    const all = (async () => {
      for (let i = 0; i < 40; i++) {
        await out.write(new Uint8Array(1_000_000))
        written++
      }
      await out.end()
    })()
    await b!.waitUntil(() => chunks.length === 1)
    // Heartbeats flow in both directions while the stream is blocked.
    for (let i = 1; i <= 50; i++) {
      a!.transport.send(2, raftMessageOf(MSG_HEARTBEAT, i))
      await b!.waitUntil(() => b!.receivedFrames.length === i)
      b!.transport.send(1, raftMessageOf(MSG_HEARTBEAT, i))
      await a!.waitUntil(() => a!.receivedFrames.length === i)
    }
    stuck = written < 40
    assert.equal(chunks.length, 1)
    assert.ok(stuck, `${written} chunks of 1 MiB are in flight`)
    release()
    await all
    assert.equal(chunks.length, 40)
  }))

test('a broken stream resumes at the chunk that the receiver requests', () =>
  withMembers([{}, {}], async (a, b) => {
    const first = collectingSink(b!)
    b!.streamBeginHandler = () => first.sink
    const out = a!.transport.openStream(2, new Uint8Array(0), 3)
    await out.write(Buffer.from('a'))
    await b!.waitUntil(() => first.chunks.length === 1)
    const now = performance.now()
    b!.transport.setFault(1, { cut: 'in', untilMs: now + 20 })
    await assert.rejects(out.end(), (e) => e instanceof StreamFailed && !e.wasRejectedByReceiver)
    await assert.rejects(out.write(Buffer.from('b')), StreamFailed)
    assert.match(b!.callbackEvents.at(-1)!, /^broken: blocked by an injected fault/)
    await a!.waitForConnection(2)
    const second = collectingSink(b!, 1)
    b!.streamBeginHandler = () => second.sink
    const again = a!.transport.openStream(2, new Uint8Array(0), 3)
    assert.equal(await again.firstNeededChunk, 1)
    await again.write(Buffer.from('b'))
    await again.end()
    assert.deepEqual([...first.chunks, ...second.chunks].map(decodeText), ['a', 'b'])
  }))

test('a receiver can reject a stream at its start, at a chunk or at its end, with a reason', () =>
  withMembers([{}, {}], async (a, b) => {
    const rejectedWith = (message: string) => (e: unknown) =>
      e instanceof StreamFailed && e.wasRejectedByReceiver && e.message === message
    b!.streamBeginHandler = () => ({ code: 'malformed', message: 'not now' })
    const at = async (message: string): Promise<void> => {
      const out = a!.transport.openStream(2, new Uint8Array(0), 1)
      await assert.rejects(
        async () => {
          for (let i = 0; i < 3; i++) await out.write(new Uint8Array(10))
          await out.end()
        },
        rejectedWith(message),
        message,
      )
    }
    await at('not now')
    const { sink } = collectingSink(b!)
    b!.streamBeginHandler = () => ({
      ...sink,
      write: () => Promise.reject(new Error('checksum of chunk 0')),
    })
    await at('checksum of chunk 0')
    b!.streamBeginHandler = () => ({
      ...sink,
      end: () => Promise.reject(new Error('the last chunk is missing')),
    })
    await at('the last chunk is missing')
  }))

test('a sender can abort a stream, and streams to unknown or disconnected members fail', () =>
  withMembers([{}, {}], async (a, b) => {
    const { sink } = collectingSink(b!)
    b!.streamBeginHandler = () => sink
    const out = a!.transport.openStream(2, new Uint8Array(0), 1)
    await out.write(new Uint8Array(10))
    out.abort()
    await assert.rejects(out.end(), StreamFailed)
    await b!.waitUntil(() => b!.callbackEvents.some((e) => e.includes('the stream was aborted')))
    assert.throws(() => a!.transport.openStream(9, new Uint8Array(0), 1), StreamFailed)
    await b!.transport.close()
    await a!.waitUntil(() => a!.callbackEvents.includes('down 2 bulk'))
    await assert.rejects(a!.transport.openStream(2, new Uint8Array(0), 1).firstNeededChunk, StreamFailed)
  }))

test('a member can send at most four concurrent streams', () =>
  withMembers([{}, {}], async (a, b) => {
    b!.streamBeginHandler = () => collectingSink(b!).sink
    const streams = Array.from({ length: 5 }, () => a!.transport.openStream(2, new Uint8Array(0), 1))
    const results = await Promise.allSettled(streams.map((s) => s.firstNeededChunk))
    assert.deepEqual(
      results.map((r) => r.status),
      ['fulfilled', 'fulfilled', 'fulfilled', 'fulfilled', 'rejected'],
    )
    for (const s of streams) s.abort()
  }))
