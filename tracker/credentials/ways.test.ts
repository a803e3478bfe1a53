// Tickets by every way into the tracker: one table of cases, and each way must come to what it says.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { addEntry, revokeEntry, rotateEntry } from '../swarm/credential-entry.ts'
import { credentialKeys, credentialNamed } from '../swarm/credentials.ts'
import type { Store } from '../swarm/store.ts'
import { ANOTHER_TORRENT, CROWDED, INVALID, MISSING, MISSING_BY_UDP, REFUSALS } from './refusals.ts'
import { ticketText } from './ticket.ts'
import { type Door, scrapesWithTickets, WAYS } from './ways.case.ts'

const HERE = new Uint8Array(20).fill(1)
const ELSEWHERE = new Uint8Array(20).fill(2)

/** By the name of the ticket that is shown: what is said where tickets are optional, and where required. */
const CASES: { readonly [ticket: string]: { optional: number; required: number } } = {
  none: { optional: 0, required: MISSING },
  'for all': { optional: 0, required: 0 },
  'for this torrent': { optional: 0, required: 0 },
  'for another torrent': { optional: ANOTHER_TORRENT, required: ANOTHER_TORRENT },
  expired: { optional: INVALID, required: INVALID },
  revoked: { optional: INVALID, required: INVALID },
  'revoked, its place taken': { optional: INVALID, required: INVALID },
  forged: { optional: INVALID, required: INVALID },
  'no ticket at all': { optional: INVALID, required: INVALID },
  'of the key before': { optional: 0, required: 0 },
  'of a key long gone': { optional: INVALID, required: INVALID },
}

const textOf = (store: Store, name: string): string => {
  const { number, expirySeconds, infoHash } = credentialNamed(store, 'ticket', name)!
  const { generation, ticketKey } = credentialKeys(store)
  return ticketText({ key: ticketKey!, generation, number, expirySeconds, infoHash })
}

/** All the tickets of `CASES`, and one that lets in two peers at once. */
function issue({ replica }: Door): { readonly [name: string]: string | null } {
  const { store } = replica
  const add = (name: string, more: object = {}): string => {
    const spare = new Uint8Array(64).map((_, i) => i * 7 + 1)
    replica.propose(addEntry({ kind: 'ticket', name, madeSeconds: 1, mark: 1, spare, ...more }))
    return textOf(store, name)
  }
  const gone = add('gone')
  replica.propose(rotateEntry({ key: new Uint8Array(32).fill(5) }))
  const before = add('before')
  const revoked = [add('revoked'), add('replaced')]
  replica.propose(rotateEntry({ key: new Uint8Array(32).fill(6) }))
  replica.propose(revokeEntry({ kind: 'ticket', name: 'revoked' }))
  replica.propose(revokeEntry({ kind: 'ticket', name: 'replaced' }))
  const all = add('all')
  return {
    none: null,
    'for all': all,
    'for this torrent': add('here', { infoHash: HERE }),
    'for another torrent': add('elsewhere', { infoHash: ELSEWHERE }),
    expired: add('expired', { expirySeconds: 1_000_000_000 }),
    revoked: revoked[0]!,
    'revoked, its place taken': revoked[1]!,
    forged: `${all.slice(0, 10)}${all[10] === 'A' ? 'B' : 'A'}${all.slice(11)}`,
    'no ticket at all': 'x',
    'of the key before': before,
    'of a key long gone': gone,
    two: add('two', { peersMost: 2 }),
  }
}

const MODES = ['off', 'optional', 'required'] as const

for (const [way, open] of Object.entries(WAYS)) {
  test(`${way}: who is served, who is not, and what is stored`, async (t) => {
    let n = 0
    for (const mode of MODES) {
      // A tracker for each: browsers that a milder mode let in are turned out at some moment of a stricter.
      const door = await open(t)
      const tickets = issue(door)
      let stored = 0
      door.set({ tickets: mode })
      for (const [name, expected] of Object.entries(CASES)) {
        const wanted = REFUSALS[mode === 'off' ? 0 : expected[mode]]
        const asker = { n: ++n, infoHash: HERE, ticket: tickets[name]! }
        if (wanted === '') stored++
        assert.equal(await door.announce(asker), wanted, `${mode}: ${name}`)
        assert.equal(door.replica.store.peerCount, stored, `${mode}: ${name}: what is stored`)
        if (scrapesWithTickets(way))
          assert.equal(await door.scrape(asker), wanted, `${mode}: ${name}: scrape`)
      }
      if (scrapesWithTickets(way)) continue
      const wanted = mode === 'required' ? REFUSALS[MISSING_BY_UDP] : ''
      assert.equal(await door.scrape({ n, infoHash: HERE, ticket: null }), wanted)
    }
  })

  test(`${way}: a ticket lets in as many peers at once as it may, and another one when one leaves`, async (t) => {
    const door = await open(t)
    door.set({ tickets: 'required' })
    const ticket = issue(door).two!
    const say = (n: number, event?: 'stopped') =>
      door.announce({ n, infoHash: HERE, ticket, ...(event === undefined ? {} : { event }) })
    assert.deepEqual([await say(1), await say(2), await say(1)], ['', '', ''])
    assert.deepEqual([await say(3), await say(3), await say(2)], [REFUSALS[CROWDED], REFUSALS[CROWDED], ''])
    assert.deepEqual([await say(1, 'stopped'), await say(3), await say(1)], ['', '', REFUSALS[CROWDED]])
    assert.equal(door.replica.store.peerCount, 2)
  })
}
