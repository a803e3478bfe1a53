// Tests that the sidecar derives its other ports from `--replica`.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { mergeLayers } from '@skep/runtime/options/layers.ts'
import { type MulticastConfig, OPTION_TABLE } from './options.ts'

function resolvedPortsForFlags(flags: Partial<Record<keyof MulticastConfig, string>>): number[] {
  const provided = new Map(Object.entries(flags)) as ReadonlyMap<keyof MulticastConfig, string>
  const layered = mergeLayers(OPTION_TABLE, { flags: provided, environment: {}, file: null })
  assert.ok(layered.ok, String('errors' in layered && layered.errors))
  const { replica, control, healthPort } = layered.config
  return [replica.port, control.port, healthPort]
}

test('the default control and health ports shift by the same offset as the --replica port', () => {
  assert.deepEqual(resolvedPortsForFlags({}), [5557, 8169, 8170])
  assert.deepEqual(resolvedPortsForFlags({ replica: '127.0.0.1:5577' }), [5577, 8189, 8190])
  const all = { replica: '127.0.0.1:5577', control: '127.0.0.1:8169', healthPort: '8170' }
  assert.deepEqual(resolvedPortsForFlags(all), [5577, 8169, 8170])
  for (const port of [5547, 5562, 5657, 41_557])
    assert.deepEqual(resolvedPortsForFlags({ replica: `127.0.0.1:${port}` }), [port, 8169, 8170])
})
