// Tests who gets a slot, and who loses one, when all slots are in use.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FairSlots } from './fair-slots.ts'

// A holder is written as identity (capitals for an administrator), network digit, and `.` if it is idle.
for (const [rule, holders, newcomer, evicted] of [
  ['a new client takes a slot from the largest client', 'a1 b1 b1 b1', 'c1', 'b1'],
  ['a client that has its share is rejected', 'a1 a1 b1 b1', 'a1', null],
  ['clients with one slot each keep it', 'a1 b1 c1 d1', 'e1', null],
  ['the networks of one identity share its slots', 'a1 a1 a1 a2', 'a3', 'a1'],
  ['more networks do not enlarge the share of an identity', 'a1 a2 b1 b1', 'a3', null],
  ['an administrator gets the reserve even from clients with one slot', 'a1 b1 c1 d1', 'R1', 'a1'],
  ['an administrator gets no more than the reserve and its share', 'R1 b1 c1 d1', 'R1', null],
  ['an administrator cannot lock out other clients', 'R1 R1 R1 R1', 'a1', 'R1'],
  ['the reserve is kept even if it is idle', 'R1. b1 c1 d1', 'e1', null],
  ['a client replaces its own idle holder first', 'a1. b1 b1 b1', 'a1', 'a1.'],
  ['an idle holder is evicted before a busy one', 'a1 a1. a1 a1', 'b1', 'a1.'],
  ['an idle holder yields to a client without slots', 'a1 b1. c1 d1', 'e1', 'b1.'],
] as const)
  test(rule, () => {
    const evictions: string[] = []
    const slots = new FairSlots<{ text: string }>(
      4,
      ({ text }) => evictions.push(text),
      ({ text }) => text.endsWith('.'),
    )
    const acquire = (text: string): boolean =>
      slots.tryAcquire({ text }, { identity: text[0]!, network: text[1]!, isAdmin: /[A-Z]/.test(text) })
    assert.ok(holders.split(' ').every(acquire))
    assert.equal(acquire(newcomer), evicted !== null)
    assert.deepEqual([evictions, slots.size], [evicted === null ? [] : [evicted], 4])
  })
