// Orders the browsers of a swarm for the offers of one announce. Every other offer goes to a neighbor, at the
// sender's own address or else in its network, so that a school or an office fetches a stream only once. The
// others go anywhere, which keeps the swarm connected. Late peers come last, because they have probably left.

import { isLateBrowser, isSameAddress, isSameNetwork } from '../peers/browser-detail.ts'

/** Maximum number of peers that are examined for one announce. A larger swarm is sampled. */
export const MAX_CANDIDATES = 2048

/** Returns a pseudorandom 32-bit number. */
type Random = { drawRandom(): number }

export class RecipientOrder {
  private readonly sameAddress = new Candidates()
  private readonly sameNetwork = new Candidates()
  private readonly distant = new Candidates()
  private readonly late = new Candidates()
  private readonly neighborsFirst = [this.sameAddress, this.sameNetwork, this.distant, this.late]
  private readonly distantFirst = [this.distant, this.sameAddress, this.sameNetwork, this.late]
  private senderDetail = 0

  get lateCount(): number {
    return this.late.size
  }

  /** Removes all candidates. Details are described in peers/browser-detail.ts. */
  begin(senderDetail: number): void {
    this.senderDetail = senderDetail
    for (const group of this.neighborsFirst) group.size = 0
  }

  add(candidate: number, detail: number): void {
    if (isLateBrowser(detail)) this.late.add(candidate)
    else if (!isSameNetwork(detail, this.senderDetail)) this.distant.add(candidate)
    else (isSameAddress(detail, this.senderDetail) ? this.sameAddress : this.sameNetwork).add(candidate)
  }

  /** Removes and returns up to `count` candidates, the best first. */
  take(count: number, random: Random): number[] {
    const taken: number[] = []
    for (let turn = random.drawRandom() & 1; taken.length < count; turn ^= 1) {
      const group = (turn === 0 ? this.neighborsFirst : this.distantFirst).find(({ size }) => size > 0)
      if (group === undefined) break
      taken.push(group.takeAny(random))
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

  takeAny(random: Random): number {
    const at = (random.drawRandom() >>> 1) % this.size
    const item = this.items[at]!
    this.items[at] = this.items[--this.size]!
    return item
  }
}
