// Test fixture: a swarm table and a reference model of its contents. Announces and publications are
// applied as real log entries.

import fc from 'fast-check'
import { BatchWriter, batchEntry, bootstrapEntry } from '../../swarm/entries/entry.ts'
import { EntryApplier } from '../../swarm/machine/apply.ts'
import type { SwarmRowReader } from '../../swarm/queries/row.ts'
import { writeWebChangeRecord } from '../../swarm/queries/web-announce.ts'
import { KIND_PUT_PEER, KIND_REMOVE_PEER, SEEDER_FLAG } from '../../swarm/table/change.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import { allocateTableBuffers, tableLimitsForMemory } from '../../swarm/table/layout.ts'
import { decodePublication, encodePublicationRecord } from '../../swarm/table/publications.ts'
import { DEFAULT_SETTINGS } from '../../swarm/table/settings.ts'
import { Store } from '../../swarm/table/store.ts'

const LIMITS = tableLimitsForMemory(1 << 20, false)
export type Swarm = {
  seeders: Set<number>
  leechers: Set<number>
  name: string | null
  publishedAtSeconds: number
}

/** A swarm table and its expected contents. */
export class SwarmModel {
  readonly store = new Store(allocateTableBuffers(LIMITS, true))
  readonly swarms = new Map<number, Swarm>()
  private readonly applier = new EntryApplier(this.store, { onChangesApplied: () => {}, onBatch: () => {} })
  private readonly writer = new BatchWriter(4096)
  private lastBatchNumber = 0
  private timeMs = 1000

  constructor() {
    const settings = DEFAULT_SETTINGS
    const bootstrap = {
      clusterId: '1'.repeat(32),
      hashKey: [1, 2, 3, 4],
      idKey: [1, 2] as const,
      limits: LIMITS,
      settings,
    }
    this.applier.apply(bootstrapEntry({ ...bootstrap, clusterVersion: MAX_CLUSTER_VERSION }))
  }

  private applyBatch(fill: (writer: BatchWriter) => void): void {
    const { writer } = this
    writer.beginBatch(7, 1, ++this.lastBatchNumber)
    fill(writer)
    this.timeMs += 1000
    this.applier.apply(batchEntry(this.timeMs, [writer.bytes()]))
  }

  private getOrCreateSwarm(n: number): Swarm {
    const swarm = this.swarms.get(n) ?? {
      seeders: new Set(),
      leechers: new Set(),
      name: null,
      publishedAtSeconds: 0,
    }
    this.swarms.set(n, swarm)
    return swarm
  }

  announcePeer(n: number, port: number, kind: 'seeder' | 'leecher' | 'gone'): void {
    const words = new Int32Array(24)
    words[0] =
      (kind === 'gone' ? KIND_REMOVE_PEER : kind === 'seeder' ? KIND_PUT_PEER | SEEDER_FLAG : KIND_PUT_PEER) |
      ((port + 1) << 16)
    words[1] = 0x0a000001
    words.set(new Int32Array(testInfoHash(n).buffer), 5)
    this.applyBatch((writer) => writer.addChanges(0, { words, at: () => 0 }, 1, 1))
    if (kind === 'gone' && !this.swarms.has(n)) return
    const swarm = this.getOrCreateSwarm(n)
    const completes = kind === 'seeder' && swarm.leechers.has(port)
    if (completes) this.torrentsWithDownloads.add(n)
    swarm.seeders.delete(port)
    swarm.leechers.delete(port)
    if (kind !== 'gone') swarm[`${kind}s`].add(port)
    else if (
      swarm.seeders.size + swarm.leechers.size === 0 &&
      swarm.name === null &&
      !this.torrentsWithDownloads.has(n)
    )
      this.swarms.delete(n)
  }
  private readonly torrentsWithDownloads = new Set<number>()

  addWebPeer(n: number, peerId: Uint8Array): void {
    const words = new Int32Array(24)
    writeWebChangeRecord(words, KIND_PUT_PEER, SEEDER_FLAG, peerId, testInfoHash(n))
    this.applyBatch((writer) => writer.addChanges(0, { words, at: () => 0 }, 1, 1))
  }

  publish(n: number, name: string): void {
    const metadata = {
      sizeBytes: 1n,
      pieceLengthBytes: 0,
      filesCount: 0,
      private: false,
      hadWriteToken: true,
    }
    const record = encodePublicationRecord(testInfoHash(n), { name, ...metadata })
    this.applyBatch((writer) => writer.addPublications(0, [record], 1))
    Object.assign(this.getOrCreateSwarm(n), { name, publishedAtSeconds: Math.floor(this.timeMs / 1000) })
  }
}

/**
 * Returns the info hash of test torrent `n`. First bytes repeat, so that a prefix can match several torrents.
 */
export function testInfoHash(n: number): Uint8Array<ArrayBuffer> {
  return Uint8Array.from({ length: 20 }, (_, i) => (i === 0 ? n % 3 : i === 19 ? n >>> 8 : n))
}

export function hexOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex')
}

/** Formats a row for comparison. */
export function formatSwarmRow(row: SwarmRowReader): string {
  const name = row.isPublished ? decodePublication(row.publishedMetadataWords).name : null
  return `${Buffer.from(row.infoHash.buffer).toString('hex')} ${row.seeders} ${row.leechers} ${name}`
}

export const swarmOperationArbitrary = fc.oneof(
  fc.record({
    kind: fc.constantFrom('seeder' as const, 'leecher' as const, 'gone' as const),
    n: fc.nat(30),
    port: fc.nat(5),
  }),
  fc.record({
    kind: fc.constant('publish' as const),
    n: fc.nat(30),
    name: fc.constantFrom(
      'Ubuntu',
      'ubuntu',
      'Ärger',
      'ärGER 00',
      '0a',
      'x'.repeat(255),
      `${'x'.repeat(250)}a`,
      '😀'.repeat(60),
    ),
  }),
)
export type SwarmOperation = typeof swarmOperationArbitrary extends fc.Arbitrary<infer T> ? T : never
export function applySwarmOperations(model: SwarmModel, steps: readonly SwarmOperation[]): void {
  for (const each of steps)
    if (each.kind === 'publish') model.publish(each.n, each.name)
    else model.announcePeer(each.n, each.port, each.kind)
}
