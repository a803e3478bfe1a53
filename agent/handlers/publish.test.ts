// Tests the report on who can download a published torrent.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { audienceOf } from './publish.ts'

const NO_SOURCES = {
  hosts: [],
  dht: false,
  hasDiscovery: false,
  hasNetwork: true,
  reachability: 'mapping-failed',
} as const

for (const [audience, when, sources] of [
  ['machine', 'nothing leads to the agent', {}],
  ['machine', 'the only tracker is on loopback', { hosts: ['localhost', '127.0.0.1'] }],
  ['machine', 'the agent listens on loopback', { hasDiscovery: true, reachability: 'loopback' }],
  ['machine', 'the machine has only loopback', { hasDiscovery: true, hasNetwork: false }],
  ['network', 'local discovery is on', { hasDiscovery: true }],
  ['network', 'the tracker is on the LAN', { hosts: ['192.168.1.5', 'nas.local'], reachability: 'mapped' }],
  ['network', 'the DHT is on, but the router does not forward the port', { dht: true, hasDiscovery: true }],
  ['everyone', 'the DHT is on, and the router forwards the port', { dht: true, reachability: 'mapped' }],
  ['network', 'a tracker is public, but the router does not forward the port', { hosts: ['example.org'] }],
  [
    'everyone',
    'a tracker is public and the port is open',
    { hosts: ['example.org'], reachability: 'mapped' },
  ],
] as const)
  test(`the audience is "${audience}" if ${when}`, () => {
    assert.equal(audienceOf({ ...NO_SOURCES, ...sources }), audience)
  })
