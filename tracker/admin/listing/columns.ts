// Collects swarms as SwarmColumns, which are several times as fast to encode as a message for each swarm.

import { create } from '@bufbuild/protobuf'
import { INFO_HASH_BYTES } from '@skep/wire/bittorrent/info-hash.ts'
import {
  type Publication,
  type SwarmColumns,
  SwarmColumnsSchema,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'

type Counts = { readonly seeders: number; readonly leechers: number; readonly completed: number }

export class ColumnWriter {
  private readonly columns = create(SwarmColumnsSchema)

  /** `capacity` is the most swarms that will be added. */
  constructor(capacity: number) {
    this.columns.infoHashes = new Uint8Array(capacity * INFO_HASH_BYTES)
  }

  add(infoHash: Uint8Array, { seeders, leechers, completed }: Counts, publication?: Publication): void {
    const { columns } = this
    const position = columns.seeders.push(seeders) - 1
    columns.leechers.push(leechers)
    columns.completed.push(completed)
    columns.infoHashes.set(infoHash, position * INFO_HASH_BYTES)
    if (publication !== undefined) columns.publications[position] = publication
  }

  /** Adds the swarm at position `i` of other columns. */
  copy({ infoHashes, seeders, leechers, completed, publications }: SwarmColumns, i: number): void {
    this.add(
      infoHashes.subarray(i * INFO_HASH_BYTES, (i + 1) * INFO_HASH_BYTES),
      { seeders: seeders[i]!, leechers: leechers[i]!, completed: completed[i]! },
      publications[i],
    )
  }

  finish(): SwarmColumns {
    const { columns } = this
    return {
      ...columns,
      infoHashes: columns.infoHashes.subarray(0, columns.seeders.length * INFO_HASH_BYTES),
    }
  }
}
