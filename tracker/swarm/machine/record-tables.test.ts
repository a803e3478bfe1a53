// Compares a hash table of declared records with a list, while it is snapshotted and grows.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { bootstrappedTable } from '../fixtures/bootstrap.ts'
import { PRESENCE_LINE, RUN_KEY, SESSION_KEY } from '../records/accounting.ts'
import { tableChecksum } from '../snapshot/fixtures/snapshot.ts'
import { SnapshotRestorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { tableLimitsForMemory } from '../table/layout.ts'
import { allocateTableBuffers, Store } from '../table/store.ts'
import { growTable } from './grow.ts'

const LIMITS = tableLimitsForMemory(1 << 20, true)
const RESERVED_MIB = 16
const KEY_COUNT = 300

function emptyStore(): Store {
  const store = new Store(allocateTableBuffers(LIMITS, true, RESERVED_MIB))
  return load(store, takeSnapshot(bootstrappedTable(LIMITS).store).chunks())
}

function load(store: Store, chunks: Iterable<Uint8Array>): Store {
  const restorer = new SnapshotRestorer(store)
  for (const chunk of chunks) restorer.addChunk(chunk)
  restorer.finish()
  return store
}

function keyOf(passkey: number) {
  return Object.assign(SESSION_KEY.create(), { passkey })
}

test('finds the records of each key in order, and a snapshot shows none of the later changes', () => {
  const [random, store, copy] = [new Random(1), emptyStore(), emptyStore()]
  const { sessions } = store
  /** Oldest first. `port` is that of the last line, or null without one. */
  const model: { passkey: number; id: number; port: number | null }[] = []
  const contentOf = (passkey: number) =>
    sessions
      .findAll(keyOf(passkey))
      .map(({ peerIdHash, lastLine }) => ({ passkey, id: peerIdHash, port: lastLine?.port ?? null }))
  let refusals = 0
  for (let round = 0, id = 1; round < 90; round++) {
    const [checksum, snapshot] = [tableChecksum(store), takeSnapshot(store)]
    if (round === 70 || round === 80) assert.ok(growTable(store, round === 70 ? 4 : RESERVED_MIB))
    // Many rounds make few changes, because a block that one change has preserved hides the others.
    for (let step = random.pick([1, 1, 1, 1000]); step > 0; step--, id++) {
      const passkey = 1 + random.below(KEY_COUNT)
      const old = sessions.find(keyOf(passkey))
      const at = model.findIndex((each) => each.id === old?.peerIdHash)
      const action = old === null ? 'insert' : random.pick(['insert', 'insert', 'remove', 'move', 'line'])
      if (action === 'insert') {
        const session = sessions.insert(keyOf(passkey))
        assert.equal(session === null, model.length === sessions.capacity)
        if (session === null) refusals++
        else model.push({ passkey, id: (session.peerIdHash = id), port: null })
      } else if (action === 'remove') {
        sessions.remove(old!)
        model.splice(at, 1)
      } else if (action === 'move') {
        const newPasskey = 1 + random.below(KEY_COUNT)
        sessions.changeKey(old!, (session) => (session.passkey = newPasskey))
        model.push({ ...model.splice(at, 1)[0]!, passkey: newPasskey })
      } else {
        const port = (model[at]!.port = random.chance(0.3) ? null : 1 + random.below(9999))
        sessions.edit(old!).lastLine = port === null ? null : Object.assign(PRESENCE_LINE.create(), { port })
      }
    }
    assert.equal(tableChecksum(load(copy, snapshot.chunks())), checksum, `round ${round}`)
    assert.equal(sessions.state.count, model.length)
    for (const [passkey, expected] of Map.groupBy(model, (each) => each.passkey))
      if (round % 10 === 9) assert.deepEqual(contentOf(passkey), expected)
  }
  assert.ok(refusals > 0, 'the table was never full')
  assert.equal(sessions.recordsInUse().toArray().length, model.length)
})

test('the set of recent keys keeps a quarter of its words as keys, also across a growth, and few others', () => {
  const store = emptyStore()
  const { forgottenClients, runs } = store
  const has = (passkey: number) => forgottenClients.mayHave(Object.assign(RUN_KEY.create(), { passkey }))
  const countIn = (from: number, end: number) =>
    Array.from({ length: end - from }, (_, i) => from + i).filter(has).length
  const kept = runs.capacity / 4
  for (let passkey = 0; passkey < 5 * kept + 1; passkey++)
    forgottenClients.add(Object.assign(RUN_KEY.create(), { passkey }))
  for (const memoryMiB of [1, RESERVED_MIB]) {
    growTable(store, memoryMiB)
    assert.equal(countIn(4 * kept, 5 * kept + 1), kept + 1)
    assert.ok(countIn(0, 4 * kept) < 5)
  }
})
