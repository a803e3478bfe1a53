// The operator derives the AF_XDP status from a replica's warnings. This test keeps its parser in step with
// their text.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseXdpInactiveReason } from '../../operator/controller/members.ts'
import type { TrackerConfig } from '../../tracker/config/types.ts'
import { udpWarnings } from '../../tracker/server/components.ts'

const parsedError = (udpEngine: string, queueCount: number, reason = ''): string | null => {
  const config = { udpEngine, udpInterface: 'eth0', udpPort: 6969, udpWorkerCount: 2 } as TrackerConfig
  const udp = { receiveBufferBytes: [], xdp: { queueCount, errors: [] }, ports: { proxiedUdp: 5557 } }
  return parseXdpInactiveReason(udpWarnings(config, udp, reason))
}

test('the operator parses the AF_XDP warnings of a replica', () => {
  assert.equal(parsedError('auto', 0), null)
  assert.equal(parsedError('xdp', 1), '')
  assert.equal(parsedError('xdp', 0, 'eth0: it has no address'), 'eth0: it has no address')
})
