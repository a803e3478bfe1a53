// Keeps items until they are due, so that a periodic task need not visit all of them.

/** Items become due at the first whole second at or after their time. Times are in milliseconds. */
export class DueQueue<T> {
  private readonly itemsBySecond = new Map<number, Set<T>>()
  private readonly secondByItem = new Map<T, number>()

  /** Adds an item. If it is in the queue already, it keeps the earlier of the two times. */
  add(item: T, dueMs: number): void {
    const second = Math.ceil(dueMs / 1000)
    if (second >= (this.secondByItem.get(item) ?? Number.POSITIVE_INFINITY)) return
    this.delete(item)
    this.secondByItem.set(item, second)
    this.itemsBySecond.set(second, (this.itemsBySecond.get(second) ?? new Set<T>()).add(item))
  }

  delete(item: T): void {
    this.itemsBySecond.get(this.secondByItem.get(item) ?? Number.NaN)?.delete(item)
    this.secondByItem.delete(item)
  }

  /** Removes and returns the items that are due. */
  takeDue(nowMs: number): T[] {
    const due: T[] = []
    for (const [second, items] of this.itemsBySecond) {
      if (second * 1000 > nowMs) continue
      this.itemsBySecond.delete(second)
      for (const item of items) {
        this.secondByItem.delete(item)
        due.push(item)
      }
    }
    return due
  }
}
