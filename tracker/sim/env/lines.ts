// The physical side of a simulated network: distances, packet loss, and an uplink for each machine. All of a
// machine's connections share its uplink and that uplink's one queue.
//
// Connections behave like TCP with loss-based congestion control, such as cubic. A sender with much data
// keeps the queue full, so that the messages of other connections wait for the whole queue. A lost packet is
// sent again after the retransmission timeout, and delays everything behind it on its connection.

import type { VirtualClock } from '@skep/testing/sim/clock.ts'
import type { Random } from '@skep/testing/sim/random.ts'

/** The path between two machines. */
export type Path = {
  readonly roundTripMs: number
  /** Each direction's delay varies evenly by up to this much, up and down. */
  readonly jitterMs: number
  /** The probability that a packet is lost, in each direction. */
  readonly loss: number
}

export type LinesOptions = {
  readonly uplinkBytesPerMs: number
  /** The time in which a full queue drains. */
  readonly queueMs: number
  readonly pathBetween: (a: number, b: number) => Path
}

/** The payload of a full packet, and the headers of Ethernet, IP and TCP that it adds. */
const [PACKET_BYTES, PACKET_OVERHEAD_BYTES] = [1448, 66]
/** Linux adds at least this to the round trip before it resends a packet. */
const MIN_RETRANSMISSION_MARGIN_MS = 200
/** A new connection needs the handshakes of TCP and TLS, and the members' hello. */
const HANDSHAKE_ROUND_TRIPS = 3
/** A long message enters the queue in pieces of this share of it. Other messages can enter in between. */
const PIECE_SHARE = 1 / 16

type Connection = {
  readonly from: number
  readonly path: Path
  /** The messages that have not entered the queue completely, oldest first. */
  readonly unsent: { bytes: number; readonly onSent: (arrivesAtMs: number) => void }[]
  readonly opensAtMs: number
  lastArrivalMs: number
}

export class Lines {
  readonly options: LinesOptions
  private readonly clock: VirtualClock
  private readonly random: Random
  private readonly connections = new Map<string, Connection>()
  /** When the queue of each machine's uplink will be empty. */
  private readonly drainedAtMs = new Map<number, number>()

  constructor(clock: VirtualClock, random: Random, options: LinesOptions) {
    this.clock = clock
    this.random = random
    this.options = options
  }

  /**
   * Sends a message on the connection with the name `key`, which is opened at its first use. Without a name,
   * the message needs no handshake and waits for no other. `onSent` is called once it is in the queue.
   */
  send(from: number, to: number, key: string, bytes: number, onSent: (arrivesAtMs: number) => void): void {
    const open = (roundTrips: number): Connection => {
      const path = this.options.pathBetween(from, to)
      const opensAtMs = this.clock.now() + roundTrips * path.roundTripMs
      return { from, path, unsent: [], opensAtMs, lastArrivalMs: 0 }
    }
    const connection =
      key === '' ? open(0) : this.connections.getOrInsertComputed(key, () => open(HANDSHAKE_ROUND_TRIPS))
    if (connection.unsent.push({ bytes, onSent }) === 1) this.fillQueue(connection)
  }

  /** Returns how long a packet would now wait in the queue of a machine's uplink. */
  queueMsOf(machine: number): number {
    return Math.max(0, (this.drainedAtMs.get(machine) ?? 0) - this.clock.now())
  }

  private fillQueue(connection: Connection): void {
    const { uplinkBytesPerMs, queueMs } = this.options
    const { from, unsent } = connection
    const nowMs = this.clock.now()
    for (let message = unsent[0]; message !== undefined; message = unsent[0]) {
      const bytes = Math.min(message.bytes, Math.max(PACKET_BYTES, PIECE_SHARE * queueMs * uplinkBytesPerMs))
      const packetCount = Math.ceil(bytes / PACKET_BYTES)
      const startMs = Math.max(nowMs, this.drainedAtMs.get(from) ?? 0)
      // A single packet takes a place that a longer message would have taken.
      const readyAtMs = Math.max(connection.opensAtMs, packetCount > 1 ? startMs - queueMs : 0)
      if (readyAtMs > nowMs)
        return void this.clock.after(readyAtMs - nowMs + 0.001, () => this.fillQueue(connection))
      const leavesAtMs = startMs + (bytes + packetCount * PACKET_OVERHEAD_BYTES) / uplinkBytesPerMs
      this.drainedAtMs.set(from, leavesAtMs)
      const arrivesAtMs = leavesAtMs + this.drawDelayMs(connection.path, packetCount)
      connection.lastArrivalMs = Math.max(connection.lastArrivalMs, arrivesAtMs)
      message.bytes -= bytes
      if (message.bytes <= 0) unsent.shift()!.onSent(connection.lastArrivalMs)
    }
  }

  /** Returns the time in which all of some packets cross a path. */
  private drawDelayMs({ roundTripMs, jitterMs, loss }: Path, packetCount: number): number {
    const { random } = this
    let delayMs = Math.max(0, roundTripMs / 2 + jitterMs * (2 * random.nextFraction() - 1))
    let timeoutMs = roundTripMs + MIN_RETRANSMISSION_MARGIN_MS
    for (let chance = 1 - (1 - loss) ** packetCount; random.chance(chance); chance = loss) {
      delayMs += timeoutMs
      timeoutMs *= 2
    }
    return delayMs
  }
}
