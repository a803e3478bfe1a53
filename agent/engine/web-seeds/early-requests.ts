// The requests for a web seed's next small files, sent before their turn so that their round trips overlap.
// The bodies wait in their connections until the reader gets to them.

import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { FileRange } from '../../storage/fs/layout.ts'

/** With the response that is being read, this makes six connections, as in a browser. */
const MAX_EARLY_REQUESTS = 5
/** A larger file takes longer than its round trip. */
const MAX_SMALL_FILE_BYTES = 1024 * 1024
/** The cause of a lower limit may have been a passing fault, so the limit ends after this time. */
const LOWER_LIMIT_MS = 120_000

/** All web seeds and torrents share a server's limit. */
const countsByOrigin = new Map<string, number>()

/** How many early requests a server gets. It outlasts a session. */
export class EarlyRequestLimit {
  private lowered = { count: 0, untilMs: 0 }

  get count(): number {
    return performance.now() < this.lowered.untilMs ? this.lowered.count : MAX_EARLY_REQUESTS
  }

  lowerTo(count: number, durationMs = LOWER_LIMIT_MS): void {
    this.lowered = { count, untilMs: performance.now() + durationMs }
  }
}

type EarlyRequest<Response> = {
  readonly from: number
  readonly response: Promise<Response>
  readonly aborter: AbortController
}

export class EarlyRequests<Response> {
  private readonly origin: string
  private readonly files: Contents['files']
  private readonly limit: EarlyRequestLimit
  private readonly send: (range: FileRange, signal: AbortSignal) => Promise<Response>
  private readonly requestsByFile = new Map<number, EarlyRequest<Response>>()

  constructor(
    options: { url: string; contents: Contents; earlyRequestLimit: EarlyRequestLimit },
    send: (range: FileRange, signal: AbortSignal) => Promise<Response>,
  ) {
    this.origin = new URL(options.url).origin
    this.files = options.contents.files
    this.limit = options.earlyRequestLimit
    this.send = send
  }

  get size(): number {
    return this.requestsByFile.size
  }

  /** Returns the request that begins at this offset of the file, if there is one. */
  take(file: number, from: number): EarlyRequest<Response> | undefined {
    return this.requestsByFile.get(file)?.from === from ? this.remove(file) : undefined
  }

  /** Requests the small files among `upcoming` that follow the file `current`, and cancels other requests. */
  update(current: number, upcoming: Iterable<FileRange>): void {
    const wanted = new Map<number, FileRange>()
    if (this.isSmall(current))
      for (const range of upcoming) {
        if (wanted.size >= this.limit.count || !this.isSmall(range.fileIndex)) break
        if (range.fileIndex !== current) wanted.getOrInsert(range.fileIndex, range)
      }
    for (const [file, { from }] of this.requestsByFile)
      if (wanted.get(file)?.offsetInFile !== from) this.remove(file).aborter.abort()
    for (const [file, range] of wanted) {
      if (this.requestsByFile.has(file) || this.addToCount(0) >= this.limit.count) continue
      const aborter = new AbortController()
      const response = this.send(range, aborter.signal)
      // The reader sees a failure when it takes the response.
      response.catch(() => {})
      this.requestsByFile.set(file, { from: range.offsetInFile, response, aborter })
      this.addToCount(1)
    }
  }

  cancel(): void {
    for (const file of this.requestsByFile.keys()) this.remove(file).aborter.abort()
  }

  private isSmall(file: number): boolean {
    return this.files[file]!.lengthBytes <= MAX_SMALL_FILE_BYTES
  }

  private remove(file: number): EarlyRequest<Response> {
    const request = this.requestsByFile.get(file)!
    this.requestsByFile.delete(file)
    this.addToCount(-1)
    return request
  }

  /** Returns the new number of the server's early requests. */
  private addToCount(change: number): number {
    const count = (countsByOrigin.get(this.origin) ?? 0) + change
    if (count === 0) countsByOrigin.delete(this.origin)
    else countsByOrigin.set(this.origin, count)
    return count
  }
}
