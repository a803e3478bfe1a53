// The connection to the agent is dropped when it is silent, but not while a long message is in transit.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AgentLink } from './connection.ts'

test('the connection is kept while its send buffer changes, and dropped when it stalls', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const addEventListener = (): void => {}
  Object.assign(globalThis, { window: globalThis, addEventListener, document: { addEventListener } })
  const close = t.mock.fn()
  const socket = { readyState: WebSocket.OPEN, send() {}, close, bufferedAmount: 0 }
  t.mock.property(globalThis, 'WebSocket', new Proxy(WebSocket, { construct: () => socket }))
  new AgentLink('http://agent.example', 'token', { onStateChange() {}, onMessage() {} })
  for (let step = 1; step <= 20; step++) {
    socket.bufferedAmount = step
    t.mock.timers.tick(6000)
  }
  assert.equal(close.mock.callCount(), 0)
  for (let step = 1; step <= 8; step++) t.mock.timers.tick(6000)
  assert.notEqual(close.mock.callCount(), 0)
})
