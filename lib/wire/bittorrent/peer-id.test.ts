// The client prefix of peer IDs (BEP 20).

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { clientNameOf, formatPeerId, peerIdPrefix } from './peer-id.ts'

test('the peer ID prefix has 8 bytes for every version', () => {
  assert.deepEqual(['0.4.0', '1.12.3', '2.0.1-rc.1', '0.99.0', ''].map(peerIdPrefix), [
    '-KP0400-',
    '-KP1C30-',
    '-KP2010-',
    '-KP0Z00-',
    '-KP0000-',
  ])
})

test('names clients by their peer IDs', () => {
  assert.deepEqual(
    ['-qB5140-', '-TR3000-', '-TR4060-', '-LT20B0-', 'A2-1-37-0-', '-ZZ1230-', '\0\xff'].map(clientNameOf),
    [
      'qBittorrent 5.1.4',
      'Transmission 3.00',
      'Transmission 4.0.6',
      'libtorrent 2.0.11',
      'aria2 1.37.0',
      'ZZ 1.2.3',
      'unknown',
    ],
  )
})

test('names web clients, but not those with random peer IDs', () => {
  assert.deepEqual(
    ['-WW0300-', '-PM0203-', '-WW0006-', 'M7-10-3-', 'xTR4060aBcDeFgHiJkLm', 'a\x90-Z\x01'].map(clientNameOf),
    ['WebTorrent 3.0', 'P2P Media Loader 2.3', 'P2P Media Loader 0.6', 'M7-10-3-', 'unknown', 'unknown'],
  )
})

test("knows Skep's prefix", () => {
  assert.equal(clientNameOf(peerIdPrefix('0.7.0')), 'Skep 0.7.0')
})

test('shows the binary part of a peer ID in hex', () => {
  assert.equal(formatPeerId('-qB5140-abc'), '-qB5140-abc')
  assert.equal(formatPeerId('-SK0400-a\0\xff'), '-SK0400-6100ff')
})
