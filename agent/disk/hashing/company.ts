// SHA-1 of several pieces at once (lanes.ts says why): one that is complete waits a moment for others of its
// length. Refuses: to keep pieces once no more come, or so many that their torrent has no room to go on.

import { lanesCount, lengthOf, type Parts, sumsAside, sumsOf } from './lanes.ts'

/** How long pieces wait for another one: longer than the next one takes where it matters. */
const COMPANY_MS = 10
/** Pieces wait only where so much comes in so long: less costs little, and a crash loses what waits. */
const FAST_BYTES = 16 * 1024 * 1024
const FAST_MS = 400

type Group = {
  readonly pieces: Parts[]
  readonly answers: ((sum: Uint8Array) => void)[]
  /** Another one has come since the last look. */
  grown: boolean
}

export class Company {
  /** Of pieces that are hashed together, though two always may be. */
  bytesMost = Number.POSITIVE_INFINITY
  /** By the length of their pieces. */
  private readonly groups = new Map<number, Group>()
  private timer: NodeJS.Timeout | null = null
  private fast = false
  private sinceMs = performance.now()
  private sinceBytes = 0

  /** `parts` stay as they are until the answer. */
  sum(parts: Parts): Promise<Uint8Array> {
    return new Promise((answer) => {
      const lengthBytes = lengthOf(parts)
      const group = this.groups.get(lengthBytes) ?? { pieces: [], answers: [], grown: false }
      this.groups.set(lengthBytes, group)
      group.grown = this.timer !== null
      group.answers.push(answer)
      const fit = this.isFast(lengthBytes) ? Math.max(2, Math.floor(this.bytesMost / lengthBytes)) : 1
      if (group.pieces.push(parts) >= Math.min(lanesCount(), fit)) void this.hash(lengthBytes, group)
      else this.timer ??= setTimeout(this.look, COMPANY_MS)
    })
  }

  private isFast(moreBytes: number): boolean {
    const nowMs = performance.now()
    const late = nowMs - this.sinceMs > FAST_MS
    this.sinceBytes += moreBytes
    if (late || this.sinceBytes >= FAST_BYTES) {
      this.fast = !late
      this.sinceMs = nowMs
      this.sinceBytes = 0
    }
    return this.fast
  }

  /** One timer for many pieces: a group that has grown since it was set waits for the next. */
  private readonly look = (): void => {
    for (const [lengthBytes, group] of this.groups)
      if (group.grown) group.grown = false
      else void this.hash(lengthBytes, group)
    this.timer = this.groups.size === 0 ? null : setTimeout(this.look, COMPANY_MS)
  }

  private async hash(lengthBytes: number, { pieces, answers }: Group): Promise<void> {
    this.groups.delete(lengthBytes)
    // Only so many calls may wait for a thread.
    const sums = await sumsAside('sha1', pieces).catch(() => sumsOf('sha1', pieces))
    for (const [i, sum] of sums.entries()) answers[i]!(sum)
  }
}
