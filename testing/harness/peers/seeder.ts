// Serves blocks from memory for a simulated seeder, with an optional rate limit and optional corruption.

import { type PeerConnection, PIECE, words } from './connection.ts'

const TICK_MS = 50
/** Number of blocks per corked write. */
const BATCH = 64

type Request = { readonly piece: number; readonly begin: number; readonly length: number }
type Queue = { readonly line: PeerConnection; readonly requests: Request[]; allowance: number }

/** Returns the bytes to send for a block. `number` counts the blocks served so far. */
export type BlockTransform = (block: Uint8Array, number: number) => Uint8Array

export class BlockServer {
  readonly #queues = new Map<PeerConnection, Queue>()
  readonly #bytesPerSecond: number
  readonly #spoil: BlockTransform
  #served = 0

  /** `bytesPerSecond` is the limit per connection. Infinity means unlimited. */
  constructor(bytesPerSecond: number, spoil: BlockTransform = (block) => block) {
    this.#bytesPerSecond = bytesPerSecond
    this.#spoil = spoil
    if (Number.isFinite(bytesPerSecond)) setInterval(() => this.#tick(), TICK_MS)
  }

  request(line: PeerConnection, body: Buffer): void {
    const queue = this.#queues.get(line) ?? { line, requests: [], allowance: 0 }
    if (!this.#queues.has(line)) {
      this.#queues.set(line, queue)
      line.socket.on('close', () => this.#queues.delete(line))
      line.socket.on('drain', () => this.#pump(queue))
    }
    queue.requests.push({
      piece: body.readUInt32BE(0),
      begin: body.readUInt32BE(4),
      length: body.readUInt32BE(8),
    })
    // Schedule one flush for all requests that arrived together.
    if (queue.requests.length === 1 && !Number.isFinite(this.#bytesPerSecond))
      setImmediate(() => this.#pump(queue))
  }

  #tick(): void {
    for (const queue of this.#queues.values()) {
      const more = (this.#bytesPerSecond * TICK_MS) / 1000
      queue.allowance = Math.min(queue.allowance + more, 4 * more + 16_384)
      while (queue.requests.length > 0 && queue.allowance >= queue.requests[0]!.length) {
        queue.allowance -= queue.requests[0]!.length
        this.#send(queue.line, queue.requests.shift()!)
      }
    }
  }

  #pump(queue: Queue): void {
    if (Number.isFinite(this.#bytesPerSecond)) return
    while (queue.requests.length > 0 && queue.line.idle && queue.line.alive) {
      queue.line.socket.cork()
      for (const request of queue.requests.splice(0, BATCH)) this.#send(queue.line, request)
      queue.line.socket.uncork()
    }
  }

  #send(line: PeerConnection, { piece, begin, length }: Request): void {
    const from = piece * line.target.pieceBytes + begin
    const block = this.#spoil(line.target.content.subarray(from, from + length), this.#served++)
    line.send(PIECE, words(piece, begin), block)
  }
}
