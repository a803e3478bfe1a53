// Whom to dial: addresses heard of, each with its source and its failures; and who is let in. Bounded
// whatever is said to us: what one peer tells never drives out what the trackers told. Refuses: to know
// pieces, and to judge whether an address may be reached at all (agent/finding/reach.ts does, before).

import type { Candidate, PeerNumber, Source } from './events.ts'
import { mayUse } from './ways.ts'

/** Addresses remembered for a torrent. */
const KNOWN_MOST = 2000
/** Banned addresses remembered for a torrent; the oldest is forgotten first. */
const BANNED_MOST = 10_000
/** Dialled and not yet answered, of one torrent. */
const DIALLING_MOST = 16
/** After a failure it waits, each time twice as long. */
const RETRY_FIRST_MS = 5000
const RETRY_MOST_MS = 900_000
/** After so many in a row an address is forgotten, if it was not named by hand. */
const FAILURES_MOST = 8
/** With fewer addresses than that none is forgotten. */
const FEW = 50
/** A peer that was connected is not dialled again at once. */
const AGAIN_MS = 10_000

/** Whose word counts more: higher ones stay, and are dialled first. */
const TRUST: Record<Source, number> = {
  manual: 6,
  tracker: 5,
  lsd: 4,
  incoming: 3,
  resume: 2,
  dht: 1,
  pex: 0,
}
/** Ports of one address that strangers may tell of: more would turn us against somebody. */
const PORTS_MOST = 4
/** Addresses that one peer may have told of at a time. */
const TOLD_MOST = 200
/** A peer of whose addresses so many were dialled, and not one answered, is not believed any more. */
const WRONG_MOST = 20

type Known = Candidate & {
  source: Source
  failures: number
  /** Not dialled before that. */
  notBeforeMs: number
  dialling: boolean
  /** 0: not connected. */
  peer: PeerNumber
  /** It had everything when it was last seen: of no use to a seeder. */
  seeder: boolean
  /** The peer that told of it (BEP 11); 0: no peer did. */
  readonly teller: PeerNumber
}

/** Of a peer's words: those still remembered, those that did not answer, those that did. */
type Words = { kept: number; wrong: number; right: number }

type Connected = Candidate & { readonly number: PeerNumber }

const keyOf = (address: string, port: number): string => `${address} ${port}`

export class Candidates {
  private readonly isPrivate: boolean
  private readonly known = new Map<string, Known>()
  private readonly banned = new Set<string>()
  /** How many ports are known of an address. */
  private readonly ports = new Map<string, number>()
  private readonly words = new Map<PeerNumber, Words>()
  /** Dialled, and not answered yet. */
  dialling = 0

  constructor(isPrivate: boolean) {
    this.isPrivate = isPrivate
  }

  get count(): number {
    return this.known.size
  }

  /** `teller`: the peer that says so. False: it is not remembered, by rule or for want of room. */
  add({ address, port }: Candidate, source: Source, seeder = false, teller: PeerNumber = 0): boolean {
    // Earlier versions stored pinned peers with any port of five digits.
    if (port === 0 || port > 65_535 || this.banned.has(address)) return false
    if (!mayUse(source, this.isPrivate)) return false
    const before = this.known.get(keyOf(address, port))
    if (before !== undefined) {
      if (TRUST[source] > TRUST[before.source]) before.source = source
      // The user says it again: at once.
      if (source === 'manual') before.notBeforeMs = 0
      return true
    }
    if (TRUST[source] <= TRUST.dht && (this.ports.get(address) ?? 0) >= PORTS_MOST) return false
    if (teller !== 0 && !this.believes(teller)) return false
    if (this.known.size >= KNOWN_MOST && !this.makeRoom(TRUST[source])) return false
    const none = { failures: 0, notBeforeMs: 0, dialling: false, peer: 0 }
    this.known.set(keyOf(address, port), { address, port, source, seeder, teller, ...none })
    this.ports.set(address, 1 + (this.ports.get(address) ?? 0))
    const words = this.words.get(teller)
    if (words !== undefined) words.kept++
    return true
  }

  /** Takes over what was known before the torrent's contents were, as far as it may be known in it. */
  inherit(from: Candidates): void {
    for (const [key, one] of from.known) {
      if (!mayUse(one.source, this.isPrivate)) continue
      this.known.set(key, one)
      this.ports.set(one.address, 1 + (this.ports.get(one.address) ?? 0))
      this.dialling += Number(one.dialling)
    }
    for (const [teller, words] of from.words) this.words.set(teller, words)
    for (const address of from.banned) this.banned.add(address)
  }

  knows(address: string, port: number): boolean {
    return this.known.has(keyOf(address, port))
  }

  private believes(teller: PeerNumber): boolean {
    let words = this.words.get(teller)
    if (words === undefined) this.words.set(teller, (words = { kept: 0, wrong: 0, right: 0 }))
    return words.kept < TOLD_MOST && (words.right > 0 || words.wrong < WRONG_MOST)
  }

  private drop(one: Known): void {
    this.known.delete(keyOf(one.address, one.port))
    const ports = this.ports.get(one.address)! - 1
    if (ports === 0) this.ports.delete(one.address)
    else this.ports.set(one.address, ports)
    const words = this.words.get(one.teller)
    if (words !== undefined) words.kept--
  }

  /** Forgets the worst of those that are trusted less, or as little and have failed. */
  private makeRoom(trust: number): boolean {
    let worst: Known | null = null
    for (const one of this.known.values()) {
      if (one.peer !== 0 || one.dialling) continue
      if (TRUST[one.source] > trust || (TRUST[one.source] === trust && one.failures === 0)) continue
      if (worst === null || one.failures > worst.failures) worst = one
    }
    if (worst !== null) this.drop(worst)
    return worst !== null
  }

  /**
   * The best to dial now, which counts as dialled then; null: nobody. `forSeeder`: those that have everything
   * are left out.
   */
  next(nowMs: number, forSeeder: boolean): Candidate | null {
    if (this.dialling >= DIALLING_MOST) return null
    let best: Known | null = null
    for (const one of this.known.values()) {
      if (one.peer !== 0 || one.dialling || one.notBeforeMs > nowMs || (forSeeder && one.seeder)) continue
      if (best === null || worth(one) > worth(best)) best = one
    }
    if (best === null) return null
    best.dialling = true
    this.dialling++
    return best
  }

  private dialled(one: Known): void {
    if (one.dialling) this.dialling--
    one.dialling = false
  }

  unreachable(address: string, port: number, nowMs: number): void {
    const one = this.known.get(keyOf(address, port))
    if (one === undefined) return
    this.dialled(one)
    one.failures++
    one.notBeforeMs = nowMs + Math.min(RETRY_FIRST_MS * 2 ** (one.failures - 1), RETRY_MOST_MS)
    const words = this.words.get(one.teller)
    if (words !== undefined && one.failures === 1 && ++words.wrong === WRONG_MOST && words.right === 0)
      this.disbelieve(one.teller)
    else if (one.failures >= FAILURES_MOST && one.source !== 'manual' && this.known.size > FEW) this.drop(one)
  }

  private disbelieve(teller: PeerNumber): void {
    for (const one of this.known.values())
      if (one.teller === teller && one.source === 'pex' && one.peer === 0 && !one.dialling) this.drop(one)
  }

  /** A handshake was made with a peer that can be dialled there. */
  connected(address: string, port: number, peer: PeerNumber): void {
    const one = this.known.get(keyOf(address, port))
    if (one === undefined) return
    this.dialled(one)
    one.peer = peer
    one.failures = 0
    const words = this.words.get(one.teller)
    if (words !== undefined) words.right++
  }

  /** A peer is gone: its words are judged no more. */
  left(teller: PeerNumber): void {
    this.words.delete(teller)
  }

  /** `useless`: it is not worth a connection for as long as an unreachable one. */
  disconnected(peer: Connected, seeder: boolean, useless: boolean, nowMs: number): void {
    const { address, port } = peer
    const one = this.known.get(keyOf(address, port))
    if (one === undefined || one.peer !== peer.number) return
    one.peer = 0
    one.seeder = seeder
    if (useless) this.unreachable(address, port, nowMs)
    else one.notBeforeMs = nowMs + AGAIN_MS
  }

  /** Something is wanted again: whoever was left in peace may be of use at once. */
  recall(): void {
    for (const one of this.known.values())
      if (one.failures <= 1 && one.notBeforeMs !== Number.POSITIVE_INFINITY) one.notBeforeMs = 0
  }

  /** Never to be dialled: it is ourselves. */
  forget(address: string, port: number): void {
    const one = this.known.get(keyOf(address, port))
    if (one === undefined) return
    this.dialled(one)
    one.failures = 0
    one.notBeforeMs = Number.POSITIVE_INFINITY
  }

  ban(address: string): void {
    if (this.banned.size >= BANNED_MOST) this.banned.delete(this.banned.values().next().value!)
    this.banned.add(address)
    for (const one of this.known.values())
      if (one.address === address) {
        this.dialled(one)
        this.drop(one)
      }
  }

  pardon(address: string): void {
    this.banned.delete(address)
  }

  isBanned(address: string): boolean {
    return this.banned.has(address)
  }

  /** What is worth keeping for the next start: those that once answered first. */
  *[Symbol.iterator](): Iterator<Candidate> {
    for (const one of this.known.values()) if (one.failures === 0) yield one
  }
}

const worth = (one: Known): number => TRUST[one.source] - 2 * one.failures - (one.seeder ? 0.5 : 0)
