// Produces the warning that the UDP workers need help from more cores.

/** A worker that is idle for less than this share of the time is saturated. */
const MIN_IDLE_SHARE = 0.1
/** A pause of the process looks the same, but only in one sample. */
const MIN_SATURATED_SAMPLES = 5

export class SaturationWarning {
  private last: { readonly idleMsByWorker: readonly number[]; readonly atMs: number } | undefined
  private saturatedSamples = 0

  /** Call once per second, with the total time that each worker has waited for datagrams. */
  update(idleMsByWorker: readonly number[], atMs: number): void {
    const { last } = this
    const isSaturated = last?.idleMsByWorker.some(
      (before, i) => idleMsByWorker[i]! - before < MIN_IDLE_SHARE * (atMs - last.atMs),
    )
    this.saturatedSamples = isSaturated ? this.saturatedSamples + 1 : 0
    this.last = { idleMsByWorker, atMs }
  }

  /** Returns the warnings for `skep ctl status`. */
  warnings(coreCount: number): string[] {
    if (this.saturatedSamples < MIN_SATURATED_SAMPLES) return []
    const workerCount = this.last!.idleMsByWorker.length
    const remedy = workerCount < coreCount ? '' : 'add cores and '
    return [`a UDP worker is saturated; ${remedy}raise --udp-workers, which is ${workerCount}`]
  }
}
