// Tests the metadata download (BEP 9) with corrupt and unresponsive peers, and the transfer of peers to the
// torrent.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { Effects, PeerNumber } from './state/events.ts'
import { transferPeers } from './metadata-handoff.ts'
import { Metadata, type MetadataEffects, stepMetadata } from './metadata.ts'
import { newTorrent } from './state/torrent.ts'

const PART = 16 * 1024
const INFO = new Random(1).bytes(5 * PART + 100)
const same = (a: Uint8Array, b: Uint8Array): boolean => Buffer.from(a).equals(b)

/** A scripted peer. `part` returns the bytes that it sends for a metadata piece, or null for no response. */
type ScriptedPeer = { readonly size: number; readonly part: (part: number) => Uint8Array | null }
const honest: ScriptedPeer = {
  size: INFO.length,
  part: (part) => INFO.subarray(part * PART, Math.min(INFO.length, (part + 1) * PART)),
}
const silent: ScriptedPeer = { size: INFO.length, part: () => null }
const corrupt: ScriptedPeer = {
  size: INFO.length,
  part: (part) => honest.part(part)!.map((byte) => byte ^ 1),
}
const small: ScriptedPeer = { size: 10, part: () => new Uint8Array(10) }
const huge: ScriptedPeer = { size: 16 * 1024 * 1024, part: () => new Uint8Array(PART) }

function magnet(scriptedPeers: readonly ScriptedPeer[]) {
  const requests: [PeerNumber, number][] = []
  const gone: PeerNumber[] = []
  let learnt: Uint8Array | null = null
  const effects: MetadataEffects = {
    greet: () => {},
    connect: () => {},
    disconnect: (peer) => gone.push(peer),
    askMetadata: (peer, part) => requests.push([peer, part]),
    learnt: (info) => {
      learnt = info
    },
  }
  const m = new Metadata({ peerId: new Uint8Array(20), isRight: (info) => same(info, INFO) })
  let nowMs = 0
  const hear = (event: Parameters<typeof stepMetadata>[1]): void => stepMetadata(m, event, nowMs, effects)
  scriptedPeers.forEach(({ size }, i) => {
    const peer = i + 1
    const peerId = new Uint8Array(20).fill(peer)
    const endpoint = { address: `10.0.0.${peer}`, port: 6881, incoming: true }
    hear({ kind: 'connected', peer, ...endpoint, peerId, fast: true, extended: true })
    const flags = { uploadOnly: false, pex: true }
    hear({
      ...{ kind: 'extended-handshake', peer, requestsMost: 0, listenPort: 6881 },
      ...{ ...flags, metadataBytes: size },
    })
  })
  const run = (): void => {
    for (; nowMs < 60_000 && learnt === null; nowMs += 1000) {
      for (let next = requests.shift(); next !== undefined; next = requests.shift()) {
        const [peer, part] = next
        const bytes = gone.includes(peer) ? null : scriptedPeers[peer - 1]!.part(part)
        const totalBytes = scriptedPeers[peer - 1]!.size
        if (bytes !== null)
          hear({ kind: 'metadata', peer, message: { kind: 'data', part, totalBytes, bytes } })
      }
      hear({ kind: 'tick' })
    }
  }
  return { m, hear, run, gone, learnt: () => learnt, nowMs: () => nowMs }
}

test('gets the metadata although most peers are corrupt, unresponsive or claim a huge size', () => {
  const scriptedPeers = [corrupt, silent, silent, silent, huge, small, corrupt, honest]
  const { run, gone, learnt, nowMs } = magnet(scriptedPeers)
  run()
  assert.ok(learnt() !== null && same(learnt()!, INFO))
  assert.ok(nowMs() < 10_000, `${nowMs()} ms`)
  assert.ok(gone.includes(6), 'the peer that sent a false size is disconnected')
  assert.ok(!gone.includes(8), 'the honest peer stays connected')
})

test('accepts no metadata and disconnects all peers when all are corrupt', () => {
  const { run, gone, learnt } = magnet([corrupt, small, corrupt])
  run()
  assert.ok(learnt() === null)
  assert.deepEqual(gone.toSorted(), [1, 2, 3])
})

const contents: Contents = {
  infoHashV1: new Uint8Array(20),
  infoHashV2: null,
  name: 'n',
  private: false,
  folder: false,
  files: [],
  lengthBytes: 20 * PART,
  pieceLengthBytes: PART,
  piecesCount: 20,
  pieceHashes: null,
  infoBytes: new Uint8Array(),
}

test('replays peer state from the metadata phase on the same connections', () => {
  const { m, hear, run } = magnet([honest, honest, honest])
  hear({ kind: 'have-all', peer: 1 })
  hear({ kind: 'unchoke', peer: 1 })
  hear({ kind: 'have', peer: 2, piece: 17 })
  hear({ kind: 'bitfield', peer: 3, bits: new Uint8Array([255, 255, 255]) })
  run()
  const calls: unknown[][] = []
  const effects = new Proxy({} as Effects, {
    get:
      (_, name) =>
      (...given: unknown[]) =>
        void calls.push([name, ...given]),
  })
  const t = newTorrent(contents, null, () => 0.5)
  t.inFlight.lend(10)
  transferPeers(m, t, 5000, effects)
  assert.deepEqual([...t.peers.keys()], [1, 2])
  assert.equal(t.peers.get(2)!.pieces, 1)
  assert.ok(
    calls.some(([name, peer]) => name === 'request' && peer === 1),
    'blocks are requested from a seeder immediately',
  )
  assert.ok(
    calls.some(([name, peer]) => name === 'disconnect' && peer === 3),
    'spare bits do not count as pieces',
  )
  assert.ok(!calls.some(([name]) => name === 'greet'), 'no peer gets a second bitfield')
})

test('a private torrent drops peers that were found through the DHT', () => {
  const { m, hear } = magnet([honest])
  hear({ kind: 'found', source: 'dht', peers: [{ address: '10.0.1.1', port: 1 }] })
  const peerId = new Uint8Array(20).fill(9)
  hear({
    ...{ kind: 'connected', peer: 9, address: '10.0.1.1', port: 1, incoming: false },
    ...{ peerId, fast: true, extended: true },
  })
  assert.equal(m.peers.size, 2)
  const t = newTorrent({ ...contents, private: true }, null, () => 0.5)
  const sent: PeerNumber[] = []
  const effects = new Proxy({} as Effects, {
    get: (_, name) => (peer: PeerNumber) => void (name === 'disconnect' && sent.push(peer)),
  })
  transferPeers(m, t, 0, effects)
  assert.deepEqual([[...t.peers.keys()], sent], [[1], [9]])
})

test("copies a peer's bitfield out of the reused read buffer", () => {
  const { m, hear } = magnet([honest])
  const bytes = Buffer.from([0xff, 0x80])
  hear({ kind: 'bitfield', peer: 1, bits: bytes })
  bytes.fill(0)
  assert.deepEqual([...m.peers.get(1)!.bits!], [0xff, 0x80])
})

const MIB = 1024 * 1024
const part = (peer: PeerNumber, part: number, totalBytes: number) =>
  ({
    kind: 'metadata',
    peer,
    message: { kind: 'data', part, totalBytes, bytes: new Uint8Array(PART) },
  }) as const

test('a peer that claims the maximum size and stalls does not hold up an honest peer', () => {
  const { hear, run, learnt, nowMs } = magnet([{ size: 32 * MIB, part: () => null }, honest])
  hear(part(1, 0, 32 * MIB))
  run()
  assert.ok(learnt() !== null && nowMs() <= 1000)
})

test('unverified metadata of all peers together stays within 64 MiB', () => {
  const size = 32 * MIB
  const { m, hear, gone } = magnet(Array.from({ length: 6 }, () => ({ size, part: () => null })))
  let peak = 0
  for (let i = 0; i < size / PART; i++)
    for (const peer of [...m.peers.keys()]) {
      hear(part(peer, i, size))
      const held = [...m.peers.values()].reduce((sum, { parts, got }) => sum + (parts ? got : 0), 0)
      peak = Math.max(peak, held * PART)
    }
  assert.equal(peak, 64 * MIB)
  assert.ok(gone.length > 0, 'a transfer is still completed and checked')
})

test('a peer that changes the metadata size during the transfer starts over', () => {
  const { m, hear } = magnet([{ size: 2 * PART, part: () => null }])
  hear(part(1, 1, 2 * PART))
  hear({ ...m.peers.get(1)!.introduced!, metadataBytes: PART })
  hear(part(1, 0, PART))
  assert.equal(m.peers.get(1)!.parts, null)
})
