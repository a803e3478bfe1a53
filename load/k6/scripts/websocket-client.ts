// A tracker client that uses one WebSocket to the bridge. It is cheaper than one POST per tick when many
// requests follow each other, and it does not block the rest of the iteration. The socket is always closed
// afterwards, because k6 would otherwise never end the iteration.

import { RequestBatcher } from './client.ts'
import type { Tracker } from './tracker.ts'
import { WebSocket } from './websockets.ts'

/** Opens a WebSocket, runs `body` with it, and closes it. */
export async function openWebSocketClient(
  tracker: Tracker,
  body: (tracker: WebSocketClient) => Promise<void>,
): Promise<void> {
  const webSocketClient = new WebSocketClient(tracker)
  try {
    await body(webSocketClient)
  } finally {
    webSocketClient.close()
  }
}

class WebSocketClient extends RequestBatcher {
  private readonly socket: InstanceType<typeof WebSocket>
  private queuedMessages: ArrayBuffer[] | undefined = []
  private closeReason = ''

  constructor(tracker: Tracker) {
    super()
    const url = tracker.path('/talk').replace('http', 'ws')
    this.socket = new WebSocket(url, null, { headers: tracker.headers, tags: { name: 'bridge' } })
    this.socket.binaryType = 'arraybuffer' as never
    this.socket.onopen = () => {
      const queued = this.queuedMessages!
      this.queuedMessages = undefined
      for (const message of queued) this.socket.send(message)
    }
    this.socket.onmessage = (message) => this.take(message!.data as unknown as ArrayBuffer)
    this.socket.onerror = (event) => this.handleClose(String(event?.error))
    this.socket.onclose = () => this.handleClose('the WebSocket was closed by the other side')
  }

  close(): void {
    this.socket.close()
  }

  protected override send(message: ArrayBuffer): void {
    if (this.closeReason !== '') this.fail(this.closeReason)
    else if (this.queuedMessages !== undefined) this.queuedMessages.push(message)
    else this.socket.send(message)
  }

  private handleClose(reason: string): void {
    this.closeReason = reason
    this.fail(reason)
  }
}
