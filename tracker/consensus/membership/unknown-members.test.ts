// Tests how a lagging member admits and dials members that are not in its directory yet.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Directory, rejectionIfNotMember } from '../directory/directory.ts'
import { MAX_MEMBERS_NOT_IN_DIRECTORY, MembersNotInDirectory } from './unknown-members.ts'

const directory: Directory = {
  members: [
    { id: 1, name: 'r0', address: 'h0:5560' },
    { id: 2, name: 'r1', address: 'h1:5560' },
  ],
  removed: [{ id: 9, name: 'r9', index: 5 }],
} as unknown as Directory
const confState = { voters: [1, 2], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false }

test('a lagging member admits a member that joined later and learns its address', () => {
  const unknownMembers = new MembersNotInDirectory()
  const hello = { from: 3, name: 'r2', address: 'h2:5560' }
  assert.equal(rejectionIfNotMember(directory, confState, 7, hello), null)
  assert.equal(unknownMembers.recordConnection(directory, hello), true)
  assert.deepEqual(
    unknownMembers.peersToDial(directory, 1).map((p) => [p.id, p.address.host]),
    [
      [2, 'h1'],
      [3, 'h2'],
    ],
  )
  assert.equal(unknownMembers.recordConnection(directory, hello), false)
  // The latest advertised address replaces the earlier one.
  assert.equal(unknownMembers.recordConnection(directory, { ...hello, address: 'h4:5560' }), true)
  assert.equal(unknownMembers.peersToDial(directory, 1)[1]!.address.host, 'h4')
})

test('removed members, and unknown members without an address, are rejected', () => {
  assert.equal(
    rejectionIfNotMember(directory, confState, 7, { from: 9, name: 'r9', address: 'h9:1' })?.code,
    'removed member',
  )
  assert.equal(rejectionIfNotMember(directory, confState, 7, { from: 3, name: 'r2' })?.code, 'unknown member')
  assert.equal(
    new MembersNotInDirectory().recordConnection(directory, { from: 3, name: 'r2', address: '' }),
    false,
  )
})

test('the directory overrides an advertised address, and the number of unknown members is bounded', () => {
  const unknownMembers = new MembersNotInDirectory()
  unknownMembers.recordConnection(directory, { from: 3, name: 'r2', address: 'h2:5560' })
  const later = {
    ...directory,
    members: [...directory.members, { id: 3, name: 'r2', address: 'elsewhere:1' }],
  }
  assert.deepEqual(
    unknownMembers.peersToDial(later as unknown as Directory, 1).map((p) => p.address.host),
    ['h1', 'elsewhere'],
  )
  for (let id = 10; id < 10 + 2 * MAX_MEMBERS_NOT_IN_DIRECTORY; id++)
    unknownMembers.recordConnection(directory, { from: id, name: `x${id}`, address: `h${id}:1` })
  assert.equal(unknownMembers.peersToDial(directory, 1).length, 1 + MAX_MEMBERS_NOT_IN_DIRECTORY)
})
