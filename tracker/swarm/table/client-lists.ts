// The lists that decide which clients are served. Each is a setting with comma-separated entries. The allow
// list and the deny list of clients have peer_id prefixes (BEP 20), and a third list has the origins of web
// pages. The control block holds their text, and a checksum of it among the other settings.

import { matchesOrigin } from '@skep/wire/tracker/origins.ts'
import { entriesOf, MAX_CLIENT_LIST_CHARS } from '@skep/wire/tracker/setting-types.ts'
import { CONTROL, type Control } from '../records/control.ts'

type ClientLists = readonly [allowed: string, denied: string, origins: string]

export function hasClientLists(control: Control): boolean {
  return control.clientListsChecksum !== 0
}

export function readClientLists(control: Control): ClientLists {
  if (!hasClientLists(control)) return ['', '', '']
  const read = (list: number): string => textOf(control, list).toString('latin1').replaceAll('\0', '')
  return [read(0), read(1), read(2)]
}

export function writeClientLists(control: Control, lists: ClientLists): void {
  for (const [i, list] of lists.entries()) textOf(control, i).fill(0).write(list, 'latin1')
  Atomics.store(control.memory.words, CONTROL.offsets.clientListsChecksum, checksumOf(lists))
}

/** One thread's copy of the lists. It allocates only after they have changed. */
export class ClientFilter {
  private readonly control: Control
  private checksum = 0
  private allowed: readonly string[] = []
  private denied: readonly string[] = []
  private origins: readonly string[] = []

  constructor(control: Control) {
    this.control = control
  }

  /** True if the peer_id at words[at] is on the deny list, or missing from an allow list that has entries. */
  rejects(words: Int32Array, at: number): boolean {
    if (this.control.clientListsChecksum !== this.checksum) this.reload()
    const { allowed, denied } = this
    return hasPrefix(words, at, denied) || (allowed.length > 0 && !hasPrefix(words, at, allowed))
  }

  /** The text of the list of origins. */
  get allowedOrigins(): string {
    return this.currentOrigins().join()
  }

  /** True if `origin` is missing from a list that has entries. Programs send no origin, which is ''. */
  rejectsOrigin(origin: string): boolean {
    const origins = this.currentOrigins()
    return origin !== '' && origins.length > 0 && !origins.some((entry) => matchesOrigin(entry, origin))
  }

  private currentOrigins(): readonly string[] {
    if (this.control.clientListsChecksum !== this.checksum) this.reload()
    return this.origins
  }

  private reload(): void {
    const lists = readClientLists(this.control)
    const checksum = checksumOf(lists)
    // The previous lists stay in effect while the new ones are being written.
    if (checksum !== this.control.clientListsChecksum) return
    this.checksum = checksum
    this.allowed = entriesOf(lists[0])
    this.denied = entriesOf(lists[1])
    this.origins = entriesOf(lists[2])
  }
}

/** True if the peer_id at words[at] starts with one of `prefixes`. */
export function hasPrefix(words: Int32Array, at: number, prefixes: readonly string[]): boolean {
  for (const prefix of prefixes) {
    let i = 0
    while (i < prefix.length && prefix.charCodeAt(i) === ((words[at + (i >> 2)]! >>> (8 * (i & 3))) & 0xff))
      i++
    if (i === prefix.length) return true
  }
  return false
}

/** The last list has the rest of the field, which is `MAX_ORIGIN_LIST_CHARS` long. */
function textOf({ clientLists }: Control, list: number): Buffer {
  const all = Buffer.from(clientLists.buffer, clientLists.byteOffset, clientLists.byteLength)
  return all.subarray(list * MAX_CLIENT_LIST_CHARS, (list + 1) * MAX_CLIENT_LIST_CHARS)
}

/** Returns the FNV-1a hash of the lists, or 0 if all are empty. */
function checksumOf(lists: ClientLists): number {
  if (lists.join('') === '') return 0
  return (
    Buffer.from(lists.join(' ')).reduce((hash, byte) => Math.imul(hash ^ byte, 0x01000193), 0x811c9dc5) || 1
  )
}
