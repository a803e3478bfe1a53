// The connection to the agent is dropped when it is silent, but not while a long message is in transit.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AgentLink } from './connection.ts'

for (const counter of ['bufferedAmount', 'recordsReceived'] as const)
  test(`the connection is kept while ${counter} changes, and dropped when it stalls`, (t) => {
    t.mock.timers.enable({ apis: ['setTimeout'] })
    const addEventListener = (): void => {}
    Object.assign(globalThis, { window: globalThis, addEventListener, document: { addEventListener } })
    const close = t.mock.fn()
    const socket = {
      readyState: WebSocket.OPEN,
      onmessage: null,
      onclose: null,
      send() {},
      close,
      [counter]: 0,
    }
    new AgentLink(() => socket, { onStateChange() {}, onMessage() {} })
    for (let step = 1; step <= 20; step++) {
      Object.assign(socket, { [counter]: step })
      t.mock.timers.tick(6000)
    }
    assert.equal(close.mock.callCount(), 0)
    for (let step = 1; step <= 8; step++) t.mock.timers.tick(6000)
    assert.notEqual(close.mock.callCount(), 0)
  })
