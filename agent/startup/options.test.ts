// Tests the precedence of option sources and the generated options reference.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { mergeLayers } from '@skep/runtime/options/layers.ts'
import { AGENT_OPTION_TABLE } from './options.ts'

test('reads the agent section of a shared config file, and lets variables and flags override it', () => {
  const text = 'udp-port: 7000\nagent:\n  max-up: 2MB\n  max-down: 1MB\n  name: file\n'
  const read = mergeLayers(AGENT_OPTION_TABLE, {
    flags: new Map([['name', 'flag']]),
    environment: { SKEP_AGENT_MAX_DOWN: '3MB', SKEP_UDP_PORT: '7001' },
    file: { path: 'skep.yaml', text },
  })
  assert.ok(read.ok, JSON.stringify(read))
  const { maxUp, maxDown, name } = read.config
  assert.deepEqual([maxUp, maxDown, name], [2_000_000, 3_000_000, 'flag'])
})

test('port mapping is on by default, and off with --bind-interface or --proxy unless it is set', () => {
  const isOnWith = (environment: Record<string, string>): boolean => {
    const read = mergeLayers(AGENT_OPTION_TABLE, { flags: new Map(), environment, file: null })
    assert.ok(read.ok, JSON.stringify(read))
    return read.config.portMapping
  }
  assert.equal(isOnWith({}), true)
  assert.equal(isOnWith({ SKEP_AGENT_PROXY: 'socks5://127.0.0.1:1080' }), false)
  assert.equal(isOnWith({ SKEP_AGENT_BIND_INTERFACE: 'wg0' }), false)
  assert.equal(isOnWith({ SKEP_AGENT_BIND_INTERFACE: 'wg0', SKEP_AGENT_PORT_MAPPING: 'on' }), true)
})
