// The orders in which passkeys are listed. Names, ratios and the time since the last announce ascend, while
// peers and bytes descend. Passkeys with the same rank are in the order of their names.

import { PasskeyOrder } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { fold } from '@skep/wire/search.ts'
import { decodeName, encodeName } from '../../swarm/credentials/credentials.ts'
import { MAX_CREDENTIAL_NAME_BYTES } from '../../swarm/records/credential.ts'
import { type ReadonlyWords, toBytes } from '../../swarm/records/record.ts'
import { SortedRecords } from '../../swarm/snapshot/sorted-records.ts'

type Usage = {
  readonly peers: number
  readonly downloadedBytes: number | bigint
  readonly uploadedBytes: number | bigint
  readonly seenSecondsAgo?: number | bigint | null | undefined
}

/** A record has the caller's ID, the rank and the name's key, which grows by a byte with each number. */
const [RANK_AT, NAME_AT] = [4, 12]
const RECORD_BYTES = NAME_AT + 1.5 * MAX_CREDENTIAL_NAME_BYTES + 4
const [ZERO, NINE, UPPER_A, UPPER_Z, LOWERCASE_BIT] = [0x30, 0x39, 0x41, 0x5a, 0x20]
const NON_ASCII_BITS = 0x80808080

/** Sorts passkeys by keys of bytes. `Intl.Collator` is too slow for a million names. */
export class PasskeySorter {
  private readonly order: PasskeyOrder
  private readonly records: SortedRecords
  private readonly bytes: Buffer
  private readonly name = encodeName('')
  private readonly nameBytes = toBytes(this.name)

  constructor(order: PasskeyOrder, capacity: number) {
    const first = order === PasskeyOrder.UNSPECIFIED ? NAME_AT : RANK_AT
    const keyBytes = Array.from({ length: RECORD_BYTES - first }, (_, i) => first + i)
    this.order = order
    this.records = new SortedRecords(RECORD_BYTES / 4, keyBytes)
    this.records.reset(capacity)
    this.bytes = Buffer.from(this.records.words.buffer)
  }

  add(id: number, passkey: Usage & { readonly name: string }): void {
    const { bytes } = this
    const at = this.addByName(id, encodeName(passkey.name, this.name), 0) + RANK_AT
    // The bytes of a float sort like its magnitude, so they are inverted below zero.
    const rank = rankOf(passkey, this.order)
    bytes.writeDoubleBE(-Math.abs(rank), at)
    if (rank < 0) for (let i = at; i < at + 8; i++) bytes[i] = ~bytes[i]!
  }

  /** Adds a passkey without a rank, whose stored name begins at words[from]. Returns its byte offset. */
  addByName(id: number, words: ReadonlyWords, from: number): number {
    const { records, name } = this
    const at = records.add()
    records.words[at] = id
    let allBits = 0
    for (let i = 0; i < name.length; i++) allBits |= name[i] = words[from + i]!
    const text = (allBits & NON_ASCII_BITS) === 0 ? this.nameBytes : Buffer.from(fold(decodeName(name)))
    writeNameKey(text, this.bytes, 4 * at + NAME_AT, 4 * at + RECORD_BYTES)
    return 4 * at
  }

  /** Sorts in steps, and returns the IDs in their order. */
  *sort(): Generator<null, Uint32Array> {
    const { records } = this
    yield* records.sort()
    const ids = new Uint32Array(records.count)
    for (let i = 0; i < ids.length; i++) ids[i] = records.words[records.offsetAt(i)]!
    return ids
  }
}

function rankOf(usage: Usage, order: PasskeyOrder): number {
  switch (order) {
    case PasskeyOrder.PEERS:
      return -usage.peers
    case PasskeyOrder.DOWN:
      return -Number(usage.downloadedBytes)
    case PasskeyOrder.UP:
      return -Number(usage.uploadedBytes)
    case PasskeyOrder.RATIO:
      return shareRatioOf(usage)
    case PasskeyOrder.SEEN:
      return Number(usage.seenSecondsAgo ?? Number.POSITIVE_INFINITY)
    default:
      return 0
  }
}

/** Returns the share ratio (uploaded over downloaded), or Infinity if nothing was downloaded. */
export function shareRatioOf({ uploadedBytes, downloadedBytes }: Usage): number {
  return downloadedBytes > 0 ? Number(uploadedBytes) / Number(downloadedBytes) : Number.POSITIVE_INFINITY
}

/**
 * Writes bytes that sort as people expect a name to: without regard to case and accents, and `user9` before
 * `user10`. A number loses its leading zeros, and follows its length, which is written like a digit.
 */
function writeNameKey(name: Uint8Array, key: Uint8Array, from: number, end: number): void {
  for (let i = 0, at = from; i < name.length && name[i] !== 0 && at < end - 2;) {
    let next = i
    while (next < name.length && name[next]! >= ZERO && name[next]! <= NINE) next++
    if (next === i) next++
    else {
      while (i < next - 1 && name[i] === ZERO) i++
      key[at++] = Math.min(ZERO + next - i, NINE)
      if (ZERO + next - i >= NINE) key[at++] = next - i
    }
    for (; i < next && at < end; i++)
      key[at++] = name[i]! >= UPPER_A && name[i]! <= UPPER_Z ? name[i]! | LOWERCASE_BIT : name[i]!
  }
}
