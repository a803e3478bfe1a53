// Orders the browsers of a swarm for the offers of one announce. Every other offer goes to a neighbor, at the
// sender's own address or else in its network, so that a school or an office fetches a stream only once. The
// others keep the swarm connected. They go to different networks, each with the same chance, so that a flood
// of peers from one network cannot take them. Late peers come last, because they have probably left.

import { isLateBrowser, isSameAddress, isSameNetwork, networkHashOf } from '../peers/browser-detail.ts'

/** Maximum number of peers that are examined for one announce. A larger swarm is sampled. */
export const MAX_CANDIDATES = 2048

/** Networks whose hashes are equal modulo this number count as one. */
const NETWORK_SLOTS = 4096

/** With three replicas, this many draws find a local candidate four times out of five. */
const MAX_DRAWS_FOR_LOCAL = 4

/** Returns a pseudorandom 32-bit number. */
type Random = { drawRandom(): number }

export class RecipientOrder {
  private readonly sameAddress = new Candidates()
  private readonly sameNetwork = new Candidates()
  /** One random candidate of each other network. The rest are `repeated`. */
  private readonly distant = new Candidates()
  private readonly repeated = new Candidates()
  private readonly late = new Candidates()
  private readonly neighborsFirst = [
    this.sameAddress,
    this.sameNetwork,
    this.distant,
    this.repeated,
    this.late,
  ]
  private readonly distantFirst = [this.distant, this.sameAddress, this.sameNetwork, this.repeated, this.late]
  /** For each network, its number of candidates, and the position of its one in `distant`. */
  private readonly networkCounts = new Uint16Array(NETWORK_SLOTS)
  private readonly networkPositions = new Uint16Array(NETWORK_SLOTS)
  private readonly random: Random
  private senderDetail = 0

  constructor(random: Random) {
    this.random = random
  }

  get lateCount(): number {
    return this.late.size
  }

  /** Removes all candidates. Details are described in peers/browser-detail.ts. */
  begin(senderDetail: number): void {
    this.senderDetail = senderDetail
    for (const group of this.neighborsFirst) group.size = 0
    this.networkCounts.fill(0)
  }

  add(candidate: number, detail: number): void {
    if (isLateBrowser(detail)) this.late.add(candidate)
    else if (!isSameNetwork(detail, this.senderDetail))
      this.addDistant(candidate, networkHashOf(detail) % NETWORK_SLOTS)
    else (isSameAddress(detail, this.senderDetail) ? this.sameAddress : this.sameNetwork).add(candidate)
  }

  private addDistant(candidate: number, network: number): void {
    const { distant, networkPositions } = this
    const count = ++this.networkCounts[network]!
    if (count === 1) {
      networkPositions[network] = distant.size
      distant.add(candidate)
    } else {
      // Reservoir sampling: each of the network's candidates ends up in `distant` with the same chance.
      const isChosen = (this.random.drawRandom() >>> 1) % count === 0
      this.repeated.add(isChosen ? distant.exchange(networkPositions[network]!, candidate) : candidate)
    }
  }

  /**
   * Removes and returns up to `count` candidates, the best first. After the first distant one, it prefers
   * those that are connected to this replica, because a relayed signal costs several times as much.
   */
  take(count: number, isLocal: (candidate: number) => boolean): number[] {
    const { random, distant } = this
    const distantCount = distant.size
    const taken: number[] = []
    for (let turn = random.drawRandom() & 1; taken.length < count; turn ^= 1) {
      const group = (turn === 0 ? this.neighborsFirst : this.distantFirst).find(({ size }) => size > 0)
      if (group === undefined) break
      const prefersLocal = group === distant && distant.size < distantCount
      let position = group.drawPosition(random)
      for (
        let draws = 1;
        prefersLocal && draws < MAX_DRAWS_FOR_LOCAL && !isLocal(group.at(position));
        draws++
      )
        position = group.drawPosition(random)
      taken.push(group.takeAt(position))
    }
    return taken
  }
}

class Candidates {
  size = 0
  private readonly items = new Int32Array(MAX_CANDIDATES)

  add(item: number): void {
    this.items[this.size++] = item
  }

  /** Puts an item at a position, and returns the one that was there. */
  exchange(position: number, item: number): number {
    const old = this.items[position]!
    this.items[position] = item
    return old
  }

  at(position: number): number {
    return this.items[position]!
  }

  drawPosition(random: Random): number {
    return (random.drawRandom() >>> 1) % this.size
  }

  takeAt(position: number): number {
    return this.exchange(position, this.items[--this.size]!)
  }
}
