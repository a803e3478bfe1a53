// A set of file indexes that takes one bit per file. A `Set` allocates a new table again and again while the
// files of a large torrent pass through it.

const WORD_BITS = 32

export class FileIndexSet {
  private readonly words: number[] = []
  private count = 0

  constructor(files: Iterable<number> = []) {
    for (const file of files) this.add(file)
  }

  get size(): number {
    return this.count
  }

  has(file: number): boolean {
    return ((this.words[wordOf(file)] ?? 0) & maskOf(file)) !== 0
  }

  add(file: number): void {
    if (this.has(file)) return
    while (this.words.length <= wordOf(file)) this.words.push(0)
    this.words[wordOf(file)]! |= maskOf(file)
    this.count++
  }

  delete(file: number): void {
    if (!this.has(file)) return
    this.words[wordOf(file)]! &= ~maskOf(file)
    this.count--
  }

  clear(): void {
    this.words.length = 0
    this.count = 0
  }

  /** Returns the files in ascending order. */
  toArray(): number[] {
    const files: number[] = []
    this.words.forEach((word, at) => {
      if (word === 0) return
      for (let bit = 0; bit < WORD_BITS; bit++) if (word & maskOf(bit)) files.push(at * WORD_BITS + bit)
    })
    return files
  }
}

function wordOf(file: number): number {
  return Math.floor(file / WORD_BITS)
}

function maskOf(file: number): number {
  return 1 << (file % WORD_BITS)
}
