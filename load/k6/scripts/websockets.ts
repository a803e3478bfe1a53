// Loads k6's WebSocket class from `k6/websockets` (1.6 and later) or from `k6/experimental/websockets`
// (earlier versions, deprecated since). It uses `require`, because an `import` of an unknown module would
// abort the test.

import type { WebSocket as Standard } from 'k6/websockets'

declare const require: (name: string) => { WebSocket: typeof Standard }

function findWebSocketClass(): typeof Standard {
  try {
    return require('k6/websockets').WebSocket
  } catch {
    return require('k6/experimental/websockets').WebSocket
  }
}

export const WebSocket = findWebSocketClass()
