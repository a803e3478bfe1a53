// The operator learns from a replica's warnings how AF_XDP stands: here the two are held together.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { xdpErrorOf } from '../../operator/members.ts'
import type { TrackerConfig } from '../../tracker/config/shape.ts'
import { udpWarnings } from '../../tracker/opening/parts.ts'

const understood = (udpEngine: string, queues: number, why = ''): string | null => {
  const config = { udpEngine, udpInterface: 'eth0', udpPort: 6969, udpWorkers: 2 } as TrackerConfig
  const udp = { receiveBufferBytes: [], xdp: { queues, faults: [] }, ports: { proxiedUdp: 5557 } }
  return xdpErrorOf(udpWarnings(config, udp, why))
}

test('the operator understands what a replica says of AF_XDP', () => {
  assert.equal(understood('auto', 0), null)
  assert.equal(understood('xdp', 1), '')
  assert.equal(understood('xdp', 0, 'eth0: it has no address'), 'eth0: it has no address')
})
