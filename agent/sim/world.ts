// A deterministic, single-threaded network simulation: members, the links between them and a virtual clock.
// The seed determines the whole run.

import { type Timer, VirtualClock } from '@skep/testing/sim/clock.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { Candidate, TorrentEvent } from '../torrent/state/events.ts'
import { BLOCK_BYTES } from '../torrent/state/partial-piece.ts'
import { SimulatedAgent, type SimulatedAgentOptions } from './member.ts'

/** A connection that delivers messages in order, after the latency of both ends. */
class SimulatedConnection {
  private readonly world: SimulatedPeerNetwork
  private readonly agentsAtBothEnds: readonly [SimulatedAgent, SimulatedAgent]
  private readonly peerNumberAtEachEnd: readonly [number, number]
  private readonly lastArrivalMsBySender: [number, number] = [0, 0]
  private isOpen = true

  constructor(
    world: SimulatedPeerNetwork,
    ends: [SimulatedAgent, SimulatedAgent],
    numbers: [number, number],
  ) {
    this.world = world
    this.agentsAtBothEnds = ends
    this.peerNumberAtEachEnd = numbers
  }

  agentAtOtherEnd(member: SimulatedAgent): SimulatedAgent {
    return this.agentsAtBothEnds[0] === member ? this.agentsAtBothEnds[1] : this.agentsAtBothEnds[0]
  }

  /** Returns the number by which the agent `member` identifies the peer at the other end. */
  peerNumberSeenBy(member: SimulatedAgent): number {
    return this.peerNumberAtEachEnd[this.agentsAtBothEnds[0] === member ? 0 : 1]
  }

  send(from: SimulatedAgent, event: TorrentEvent, data: number): void {
    const to = this.agentAtOtherEnd(from)
    const side = this.agentsAtBothEnds[0] === from ? 0 : 1
    const latencyMs = from.options.latencyMs + to.options.latencyMs
    const cancelByMs = this.world.clock.now() - latencyMs
    let at = this.world.clock.now() + latencyMs
    if (event.kind === 'block') {
      at = Math.max(at, to.downlinkBusyUntilMs) + (event.length * 1000) / to.options.downBytesPerSecond
      to.downlinkBusyUntilMs = at
    }
    at = Math.max(at, this.lastArrivalMsBySender[side])
    this.lastArrivalMsBySender[side] = at
    this.world.clock.after(at - this.world.clock.now(), () => {
      if (this.isOpen) to.receiveMessage(this, event, data, cancelByMs)
    })
  }

  disconnect(reason: string): void {
    if (!this.isOpen) return
    this.isOpen = false
    this.world.appendTraceLine(
      `${this.agentsAtBothEnds[0].name} - ${this.agentsAtBothEnds[1].name}: ${reason}`,
    )
    for (const end of this.agentsAtBothEnds)
      this.world.clock.after(0, () => end.onPeerDisconnected(this.peerNumberSeenBy(end)))
  }
}

export class SimulatedPeerNetwork {
  readonly clock = new VirtualClock()
  readonly random: Random
  readonly contents: Contents
  /** The simulated agents that are currently online, by IP address. */
  readonly onlineAgentsByAddress = new Map<string, SimulatedAgent>()
  private readonly tickTimerByAgent = new Map<SimulatedAgent, Timer>()
  readonly invariantViolations: string[] = []
  readonly traceLines: string[] = []
  readonly pieceWriteDelayMs = 5
  private lastPeerNumber = 0

  constructor(random: Random, piecesCount: number, pieceLengthBytes: number) {
    this.random = random
    this.contents = makeFakeTorrentContents(piecesCount, pieceLengthBytes)
  }

  addAgent(options: SimulatedAgentOptions): SimulatedAgent {
    const member = new SimulatedAgent(this, this.contents, options, this.random.fork())
    this.onlineAgentsByAddress.set(options.address, member)
    this.tickTimerByAgent.set(
      member,
      this.clock.every(1000, () => member.handleEvent({ kind: 'tick' })),
    )
    return member
  }

  connect(a: SimulatedAgent, b: SimulatedAgent): void {
    const link = new SimulatedConnection(this, [a, b], [++this.lastPeerNumber, ++this.lastPeerNumber])
    for (const end of [a, b]) end.linksByPeerNumber.set(link.peerNumberSeenBy(end), link)
    for (const [end, incoming] of [
      [a, false],
      [b, true],
    ] as const) {
      const { address, peerId } = link.agentAtOtherEnd(end)
      const peer = link.peerNumberSeenBy(end)
      end.handleEvent({
        kind: 'connected',
        peer,
        address,
        port: 6881,
        incoming,
        peerId,
        supportsFastExtension: true,
      })
      const [maxRequests, metadataBytes] = [1000, 0]
      this.clock.after(end.options.latencyMs, () =>
        end.handleEvent({
          kind: 'extended-handshake',
          peer,
          maxRequests,
          metadataBytes,
          listenPort: 6881,
          uploadOnly: false,
          pex: true,
        }),
      )
    }
  }

  connectAfterLatency(from: SimulatedAgent, { address, port }: Candidate): void {
    this.clock.after(from.options.latencyMs * 2, () => {
      const to = this.onlineAgentsByAddress.get(address)
      if (to === undefined || to === from) from.handleEvent({ kind: 'unreachable', address, port })
      else this.connect(from, to)
    })
  }

  removeAgent(member: SimulatedAgent): void {
    if (member.hasLeft) return
    for (const link of [...member.linksByPeerNumber.values()]) link.disconnect(`${member.name} leaves`)
    member.hasLeft = true
    this.onlineAgentsByAddress.delete(member.address)
    this.clock.cancel(this.tickTimerByAgent.get(member)!)
    this.tickTimerByAgent.delete(member)
  }

  recordInvariantViolation(message: string): void {
    this.invariantViolations.push(`${(this.clock.now() / 1000).toFixed(3)} s: ${message}`)
  }

  appendTraceLine(message: string): void {
    this.traceLines.push(`${(this.clock.now() / 1000).toFixed(3)} s: ${message}`)
  }
}

export function makeFakeTorrentContents(piecesCount: number, pieceLengthBytes: number): Contents {
  // Make the last piece and its last block shorter than the others, to exercise that edge case.
  const lengthBytes = (piecesCount - 1) * pieceLengthBytes + Math.min(pieceLengthBytes, BLOCK_BYTES + 1000)
  const file = { path: ['swarm'], lengthBytes, offsetBytes: 0 }
  return {
    infoHashV1: new Uint8Array(20),
    infoHashV2: null,
    name: 'swarm',
    private: false,
    folder: false,
    files: [{ ...file, padding: false, executable: false, piecesRoot: null }],
    lengthBytes,
    pieceLengthBytes,
    piecesCount,
    pieceHashes: null,
    infoBytes: new Uint8Array(),
  }
}
