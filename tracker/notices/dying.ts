// Detects swarms that have lost their last seeder. Each loss is reported once, and only for swarms in which
// this process has seen a seeder. Counts and the time are passed in.

/** How long a swarm must have no seeder. This allows for clients that restart or change networks. */
export const DYING_MS = 5 * 60_000

type Swarm = { goneMs: number | null; told: boolean }

export class Dying {
  private readonly swarms = new Map<string, Swarm>()

  /**
   * Updates the state from seeder counts by info hash, and forgets swarms that are not listed. Returns the
   * newly lost swarms.
   */
  look(seeders: ReadonlyMap<string, number>, nowMs: number): string[] {
    for (const infoHash of this.swarms.keys()) if (!seeders.has(infoHash)) this.swarms.delete(infoHash)
    const lost: string[] = []
    for (const [infoHash, count] of seeders) {
      const swarm = this.swarms.get(infoHash)
      if (count > 0) this.swarms.set(infoHash, { goneMs: null, told: false })
      else if (swarm !== undefined && !swarm.told) {
        swarm.goneMs ??= nowMs
        if (nowMs - swarm.goneMs < DYING_MS) continue
        swarm.told = true
        lost.push(infoHash)
      }
    }
    return lost
  }
}
