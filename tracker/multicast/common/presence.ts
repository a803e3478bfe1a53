// Builds the cluster's messages for one link: neighbor announcements, which tell other sidecars where this
// replica listens, and discovery responses, which list all replicas. It does no I/O.

import { randomBytes } from 'node:crypto'
import { encodeDiscovered } from '@skep/wire/tracker/discovery.ts'
import {
  decodeNeighbor,
  encodeNeighbor,
  type Neighbor,
  SESSION_BYTES,
  type SealingKey,
} from '@skep/wire/tracker/neighbor.ts'
import type { Counts } from './counters.ts'
import type { Facts } from './replica-state.ts'
import type { Link } from './links.ts'
import { Neighbours } from './neighbors.ts'

/** How long an encoded discovery response is cached. */
const RESPONSE_CACHE_MS = 1000

export type PresenceParts = {
  readonly link: Link
  readonly facts: () => Facts | null
  /** Returns the sealing keys, active key first. */
  readonly keys: () => readonly SealingKey[]
  readonly counts: Counts
  /** Called when another cluster is seen on this group. */
  readonly stranger: (cluster: string) => void
}

export class Presence {
  private readonly parts: PresenceParts
  private readonly neighbours = new Neighbours(() => randomBytes(SESSION_BYTES).toString('hex'))
  private readonly responses: { readonly of: Facts; readonly atMs: number; readonly bytes: Uint8Array }[] = []

  constructor(parts: PresenceParts) {
    this.parts = parts
  }

  /**
   * Returns the announcement for other sidecars, or null if the replica's state or the key is not known yet.
   */
  word(nowMs: number): Uint8Array | null {
    const { facts, keys } = this.parts
    const [key] = keys()
    const own = this.own()
    if (own === null || key === undefined) return null
    return encodeNeighbor(facts()!.clusterId, key, { neighbor: own, ...this.neighbours.speak(nowMs) })
  }

  /**
   * Handles another sidecar's announcement. Returns true if this sidecar should announce itself soon, because
   * the sender may not know it yet.
   */
  take(bytes: Uint8Array, nowMs: number): boolean {
    const { counts, facts, keys, stranger } = this.parts
    const heard = decodeNeighbor(bytes, facts()?.clusterId ?? '', keys())
    if (heard.kind === 'said') {
      const taken = this.neighbours.take(heard.message, nowMs)
      if (taken === 'again') counts.replayed++
      return taken === 'new' || taken === 'unproven'
    }
    counts[heard.kind === 'stranger' ? 'otherCluster' : 'unsealed']++
    if (heard.kind === 'stranger' && facts() !== null) stranger(heard.cluster)
    return false
  }

  get neighbourCount(): number {
    return this.neighbours.size
  }

  /** Returns the discovery response with a transaction ID of 0, or null if the replica's state is unknown. */
  discovered(v6: boolean, nowMs: number): Uint8Array | null {
    const facts = this.parts.facts()
    const own = this.own()
    if (facts === null || own === null) return null
    const known = this.responses[Number(v6)]
    if (known?.of === facts && nowMs - known.atMs < RESPONSE_CACHE_MS) return known.bytes
    const others = this.neighbours.now(nowMs).filter(({ name }) => name !== facts.name)
    const { clusterId: cluster, name: leader, number: leaderId, members } = facts
    const announceList = tiersOf([own, ...others], v6)
    const bytes = encodeDiscovered(0, { announceList, cluster, leader, leaderId, members })
    this.responses[Number(v6)] = { of: facts, atMs: nowMs, bytes }
    return bytes
  }

  private own(): Neighbor | null {
    const facts = this.parts.facts()
    if (facts === null) return null
    const { name, udpPort, httpPort } = facts
    const addresses = addressesOn(facts, this.parts.link)
    return { name, addresses, udpPort, httpPort }
  }
}

/** Returns the link's addresses on which the replica listens, excluding IPv6 link-local ones. */
export const addressesOn = ({ hosts }: Facts, link: Link): string[] =>
  link.addresses
    .map(({ address }) => address)
    .filter((one) => !one.startsWith('fe80:'))
    .filter((one) => hosts.includes(one) || hosts.includes(one.includes(':') ? '::' : '0.0.0.0'))

/**
 * Returns one announce URL per tier, UDP first, so that clients fail over in order. Uses the client's IP
 * family if any replica has it.
 */
export function tiersOf(replicas: readonly Neighbor[], v6: boolean): string[][] {
  const endpoints = (family6: boolean): { host: string; udpPort: number; httpPort: number }[] =>
    replicas.flatMap(({ addresses, udpPort, httpPort }) => {
      const host = addresses.find((address) => address.includes(':') === family6)
      return host === undefined ? [] : [{ host: family6 ? `[${host}]` : host, udpPort, httpPort }]
    })
  const preferred = endpoints(v6)
  const found = preferred.length > 0 ? preferred : endpoints(!v6)
  const tier = (kind: string, host: string, port: number): string[][] =>
    port === 0 ? [] : [[`${kind}://${host}:${port}/announce`]]
  return [
    ...found.flatMap(({ host, udpPort }) => tier('udp', host, udpPort)),
    ...found.flatMap(({ host, httpPort }) => tier('http', host, httpPort)),
    // For WebTorrent clients.
    ...found.flatMap(({ host, httpPort }) => tier('ws', host, httpPort)),
  ]
}
