// Orders the browsers of a swarm for the offers of one announce.
//
// In a *room*, which is a swarm so small that all its pages link to each other, the order is that of their
// last offers to or from the sender. In a larger swarm, every other offer goes to a neighbor, at the sender's
// own address or else in its network, so that a school or an office fetches a stream only once. The others go
// to any page with the same chance, except that no network counts as much larger than the sender's. A flood
// of peers from one network therefore cannot take them. Late peers come last, because they have probably
// left.

import { isLateBrowser, isSameAddress, isSameNetwork, networkHashOf } from '../peers/browser-detail.ts'

/** Maximum number of peers that are examined for one announce. A larger swarm is sampled. */
export const MAX_CANDIDATES = 2048
/** Maximum number of browsers in a room. */
export const MAX_ROOM_SIZE = 10

/** Networks whose hashes are equal modulo this number count as one. */
const NETWORK_SLOTS = 4096
/** Number of draws that may be spent on finding a candidate without drawbacks. */
const MAX_DRAWS = 8
/** The drawbacks of a candidate, which add up. */
const BUSY_COST = 4
const MET_COST = 2
/** A relayed signal takes several times as much CPU time. */
const REMOTE_COST = 1

/** Returns a pseudorandom 32-bit number. */
type Random = { drawRandom(): number }

/** What the front end remembers of earlier offers, seen from the sender of an announce. */
export type OfferHistory = {
  /** Returns the time of the last offer between the sender and a page, or 0 if they have not met. */
  metAtMs(pageId: number): number
  /** True if this browser has lately got many offers. */
  isBusy(pageId: number): boolean
}

type CandidateFacts = OfferHistory & {
  senderPageId(): number
  pageIdOf(candidate: number): number
  isLocal(candidate: number): boolean
}

export class RecipientOrder {
  private readonly ungrouped = new Candidates()
  private readonly sameAddress = new Candidates()
  private readonly sameNetwork = new Candidates()
  private readonly distant = new Candidates()
  /** A sample of each network that is larger than the sender's. */
  private readonly sampled = new Candidates()
  /** The rest of those networks, and the peers that are left to other replicas. */
  private readonly reserve = new Candidates()
  private readonly late = new Candidates()
  private readonly regularGroups = [this.sameAddress, this.sameNetwork, this.distant, this.sampled]
  private readonly liveGroups = [...this.regularGroups, this.reserve]
  private readonly details = new Int32Array(MAX_CANDIDATES)
  private readonly networkSizes = new Uint16Array(NETWORK_SLOTS)
  private readonly random: Random

  constructor(random: Random) {
    this.random = random
  }

  get lateCount(): number {
    return this.late.size
  }

  /** Removes all candidates. */
  begin(): void {
    for (const group of [this.ungrouped, ...this.liveGroups, this.late]) group.size = 0
    this.networkSizes.fill(0)
  }

  /**
   * Details are described in peers/browser-detail.ts. A reserve is taken only if no other live peer is left.
   */
  add(candidate: number, detail: number, isReserve: boolean): void {
    if (isLateBrowser(detail)) this.late.add(candidate)
    else if (isReserve) this.reserve.add(candidate)
    else {
      this.ungrouped.add(candidate)
      this.details[candidate] = detail
      this.networkSizes[networkSlotOf(detail)]!++
    }
  }

  /** Returns up to `count` candidates, the best first. Call it once after they have been added. */
  take(count: number, senderDetail: number, facts: CandidateFacts): number[] {
    this.formGroups(senderDetail)
    const isRoom = sizeOfAll(this.liveGroups) < MAX_ROOM_SIZE
    const taken = isRoom ? this.takeRoom(facts).slice(0, count) : []
    for (let turn = this.drawBelow(2); taken.length < count; turn ^= 1) {
      const group = this.drawGroup(turn === 0)
      if (group === undefined) break
      taken.push(this.takeBest(group, taken.length === 0, facts))
    }
    return taken
  }

  private formGroups(senderDetail: number): void {
    const { ungrouped, networkSizes } = this
    // The sender counts too, and one more page lets two networks share a slot.
    const maxNetworkSize = networkSizes[networkSlotOf(senderDetail)]! + 2
    for (let i = 0; i < ungrouped.size; i++) {
      const candidate = ungrouped.at(i)
      const detail = this.details[candidate]!
      const networkSize = networkSizes[networkSlotOf(detail)]!
      if (isSameAddress(detail, senderDetail)) this.sameAddress.add(candidate)
      else if (isSameNetwork(detail, senderDetail)) this.sameNetwork.add(candidate)
      // A table without details has 0 for every peer.
      else if (networkSize <= maxNetworkSize || detail === 0) this.distant.add(candidate)
      else (this.drawBelow(networkSize) < maxNetworkSize ? this.sampled : this.reserve).add(candidate)
    }
  }

  /**
   * All replicas agree on this order, so an offer that a page sends to each has only one recipient. Each
   * sender begins with the next higher page ID, so that few offers cross when pages join at once.
   */
  private takeRoom({ metAtMs, senderPageId, pageIdOf }: CandidateFacts): number[] {
    const room: { candidate: number; distance: number; metAtMs: number }[] = []
    const senderId = senderPageId()
    for (const group of this.liveGroups)
      while (group.size > 0) {
        const candidate = group.takeAt(0)
        const pageId = pageIdOf(candidate)
        room.push({ candidate, distance: (pageId - senderId) >>> 0, metAtMs: metAtMs(pageId) })
      }
    return room
      .sort((a, b) => a.metAtMs - b.metAtMs || a.distance - b.distance)
      .map(({ candidate }) => candidate)
  }

  /**
   * Takes a random candidate of the group, and draws again while the best one has a drawback. The first offer
   * of an announce may be its only one, and keeps the swarm connected. So any replica suits it, and its
   * further draws are from all groups.
   */
  private takeBest(firstGroup: Candidates, isFirstOffer: boolean, facts: CandidateFacts): number {
    let [bestGroup, bestPosition, bestCost] = [firstGroup, 0, Number.POSITIVE_INFINITY]
    for (let draws = 0; draws < MAX_DRAWS && bestCost > 0; draws++) {
      const group = draws > 0 && isFirstOffer ? this.drawGroup(false)! : firstGroup
      // The peers of a flood are never busy and have met no page, so they must not win a comparison.
      if (draws > 0 && group === this.sampled) continue
      const position = this.drawBelow(group.size)
      const candidate = group.at(position)
      const pageId = facts.pageIdOf(candidate)
      const cost =
        (facts.isBusy(pageId) ? BUSY_COST : 0) +
        (facts.metAtMs(pageId) > 0 ? MET_COST : 0) +
        (isFirstOffer || facts.isLocal(candidate) ? 0 : REMOTE_COST)
      if (cost < bestCost) [bestGroup, bestPosition, bestCost] = [group, position, cost]
    }
    return bestGroup.takeAt(bestPosition)
  }

  /** Returns the nearest neighbors if they are wanted, or else the group of a random candidate. */
  private drawGroup(wantsNeighbors: boolean): Candidates | undefined {
    const { sameAddress, sameNetwork, regularGroups, reserve, late } = this
    if (wantsNeighbors && sameAddress.size + sameNetwork.size > 0)
      return sameAddress.size > 0 ? sameAddress : sameNetwork
    let position = this.drawBelow(sizeOfAll(regularGroups) || 1)
    for (const group of regularGroups) {
      if (position < group.size) return group
      position -= group.size
    }
    return [reserve, late].find(({ size }) => size > 0)
  }

  private drawBelow(limit: number): number {
    return (this.random.drawRandom() >>> 1) % limit
  }
}

function networkSlotOf(detail: number): number {
  return networkHashOf(detail) % NETWORK_SLOTS
}

function sizeOfAll(groups: readonly Candidates[]): number {
  return groups.reduce((sum, { size }) => sum + size, 0)
}

class Candidates {
  size = 0
  private readonly items = new Int32Array(MAX_CANDIDATES)

  add(item: number): void {
    this.items[this.size++] = item
  }

  at(position: number): number {
    return this.items[position]!
  }

  takeAt(position: number): number {
    const item = this.at(position)
    this.items[position] = this.at(--this.size)
    return item
  }
}
