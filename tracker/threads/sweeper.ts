// A front end's regular look at its clients: often while it has any, once a second while it has none, since
// waking up is all that a front end without clients costs. Refuses: to know what a sweep does.

/** Between sweeps while nobody is there, and how long after the last one that begins, milliseconds. */
const IDLE_MS = 1000

export class Sweeper {
  private readonly everyMs: number
  private readonly sweep: () => boolean
  private timer: NodeJS.Timeout | undefined
  private idle = false
  /** Sweeps since one found anybody. */
  private vain = 0

  /** `sweep` says whether anybody is there. Its timer keeps no process alive. */
  constructor(everyMs: number, sweep: () => boolean) {
    this.everyMs = everyMs
    this.sweep = sweep
    this.pace(false)
  }

  /** Somebody has come: what sweeps keep fresh is so before this returns. */
  wake(): void {
    this.vain = 0
    if (!this.idle) return
    this.pace(false)
    this.sweep()
  }

  stop(): void {
    clearInterval(this.timer)
    this.idle = false
  }

  private pace(idle: boolean): void {
    clearInterval(this.timer)
    this.idle = idle
    this.timer = setInterval(() => this.tick(), idle ? IDLE_MS : this.everyMs).unref()
  }

  private tick(): void {
    this.vain = this.sweep() ? 0 : this.vain + 1
    const idle = this.vain * this.everyMs >= IDLE_MS
    if (idle !== this.idle) this.pace(idle)
  }
}
