// Temporary, recoverable faults for single agents in a simulated swarm: a pause, a move, a full disk, few
// buffers, a stalled link, a lost piece, a streaming reader or a changed file selection.

import type { Random } from '@skep/testing/sim/random.ts'
import { hasBit } from '../torrent/state/bitfield.ts'
import type { SimulatedAgent } from './member.ts'
import type { SimulatedPeerNetwork } from './world.ts'

/** Maximum duration of an injected fault, in simulated milliseconds. */
const MAX_FAULT_DURATION_MS = 20_000

type FaultInjector = (member: SimulatedAgent, random: Random, world: SimulatedPeerNetwork) => () => void

const FAULT_INJECTORS: readonly FaultInjector[] = [
  (member) => {
    member.handleEvent({ kind: 'pause' })
    return () => member.handleEvent({ kind: 'resume' })
  },
  (member) => {
    member.handleEvent({ kind: 'pause' })
    return () => {
      member.reopenFiles()
      member.handleEvent({ kind: 'resume' })
    }
  },
  (member) => {
    member.handleEvent({ kind: 'disk-failed', problem: { code: 'ENOSPC', message: 'full' } })
    return () => member.handleEvent({ kind: 'disk-ready' })
  },
  (member) => {
    member.handleEvent({ kind: 'buffers', pieces: 3 })
    return () => member.handleEvent({ kind: 'buffers', pieces: member.options.maxPieceBuffers })
  },
  (member) => {
    member.isUploadStalled = true
    return () => member.resumeStalledUploads()
  },
  (member, random, world) => {
    const piece = random.below(world.contents.piecesCount)
    const owners = [...world.onlineAgentsByAddress.values()].filter(({ torrent }) =>
      hasBit(torrent.have, piece),
    )
    if (owners.length > 2 && owners.includes(member)) member.handleEvent({ kind: 'lost', piece })
    return () => {}
  },
  (member, random) => {
    const first = random.below(member.torrent.contents.piecesCount)
    member.handleEvent({ kind: 'read', reader: 1, first, last: first + 20 })
    return () => member.handleEvent({ kind: 'read', reader: 1, first: 1, last: 0 })
  },
  (member) => {
    member.handleEvent({ kind: 'wanted', files: [0] })
    return () => member.handleEvent({ kind: 'wanted', files: null })
  },
]

/** Injects a random fault now and schedules its end. */
export function injectRandomFault(member: SimulatedAgent, world: SimulatedPeerNetwork, random: Random): void {
  const fault = random.pick(FAULT_INJECTORS)
  const end = fault(member, random, world)
  world.clock.after(random.below(MAX_FAULT_DURATION_MS), end)
}
