// The allow list and the deny list of clients. Each is a setting with comma-separated peer_id prefixes
// (BEP 20). The control block holds their text, and a checksum of it among the other settings.

import { CONTROL, type Control } from '../records/control.ts'

const MAX_CLIENT_LIST_CHARS = 1800

type ClientLists = readonly [allowed: string, denied: string]

/** Returns why `list` is not a valid list, or null. */
export function findClientListError(list: unknown): string | null {
  if (typeof list !== 'string') return 'must be text'
  if (list.length > MAX_CLIENT_LIST_CHARS)
    return `has ${list.length} characters, but the maximum is ${MAX_CLIENT_LIST_CHARS}; use shorter prefixes`
  const invalid = prefixesOf(list).find((prefix) => !/^[!-~]{1,20}$/.test(prefix))
  return invalid === undefined
    ? null
    : `has the prefix ${JSON.stringify(invalid)}, but each needs 1 to 20 visible ASCII characters, as in -qB,-TR4`
}

export function hasClientLists(control: Control): boolean {
  return control.clientListsChecksum !== 0
}

export function readClientLists(control: Control): ClientLists {
  if (!hasClientLists(control)) return ['', '']
  const read = (list: number): string => textOf(control, list).toString('latin1').replaceAll('\0', '')
  return [read(0), read(1)]
}

export function writeClientLists(control: Control, lists: ClientLists): void {
  for (const [i, list] of lists.entries())
    textOf(control, i).write(list.padEnd(MAX_CLIENT_LIST_CHARS, '\0'), 'latin1')
  Atomics.store(control.memory.words, CONTROL.offsets.clientListsChecksum, checksumOf(lists))
}

/** One thread's copy of the lists. It allocates only after they have changed. */
export class ClientFilter {
  private readonly control: Control
  private checksum = 0
  private allowed: readonly string[] = []
  private denied: readonly string[] = []

  constructor(control: Control) {
    this.control = control
  }

  /** True if the peer_id at words[at] is on the deny list, or missing from an allow list that has entries. */
  rejects(words: Int32Array, at: number): boolean {
    if (this.control.clientListsChecksum !== this.checksum) this.reload()
    const { allowed, denied } = this
    return hasPrefix(words, at, denied) || (allowed.length > 0 && !hasPrefix(words, at, allowed))
  }

  private reload(): void {
    const lists = readClientLists(this.control)
    const checksum = checksumOf(lists)
    // The previous lists stay in effect while the new ones are being written.
    if (checksum !== this.control.clientListsChecksum) return
    this.checksum = checksum
    this.allowed = prefixesOf(lists[0])
    this.denied = prefixesOf(lists[1])
  }
}

function hasPrefix(words: Int32Array, at: number, prefixes: readonly string[]): boolean {
  for (const prefix of prefixes) {
    let i = 0
    while (i < prefix.length && prefix.charCodeAt(i) === ((words[at + (i >> 2)]! >>> (8 * (i & 3))) & 0xff))
      i++
    if (i === prefix.length) return true
  }
  return false
}

function prefixesOf(list: string): string[] {
  return list === '' ? [] : list.split(',')
}

function textOf({ clientLists }: Control, list: number): Buffer {
  return Buffer.from(
    clientLists.buffer,
    clientLists.byteOffset + list * MAX_CLIENT_LIST_CHARS,
    MAX_CLIENT_LIST_CHARS,
  )
}

/** Returns the FNV-1a hash of the lists, or 0 if both are empty. */
function checksumOf(lists: ClientLists): number {
  if (lists.join('') === '') return 0
  return (
    Buffer.from(lists.join(' ')).reduce((hash, byte) => Math.imul(hash ^ byte, 0x01000193), 0x811c9dc5) || 1
  )
}
