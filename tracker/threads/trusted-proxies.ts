// The networks whose proxies may report a client's address, in memory that all front ends share. The main
// thread replaces them under a seqlock, and each thread builds its own lookup structure when they change.

import { NETWORK_BYTES, splitNetworks } from '@skep/wire/net/network.ts'
import { NetworkSet } from '@skep/wire/net/network-set.ts'
import { int32 } from '../swarm/records/fields.ts'
import { defineRecord } from '../swarm/records/record.ts'

/** Maximum number of trusted networks. */
export const MAX_TRUSTED_PROXY_NETWORKS = 16_384
/** The start of the buffer. The seqlock is odd during a write. */
const HEADER = defineRecord({ seqlock: int32, byteCount: int32 })
const { seqlock: SEQLOCK, byteCount: BYTE_COUNT } = HEADER.offsets
const HEADER_BYTES = 4 * HEADER.wordCount

export class TrustedProxies {
  /** Pass it to the constructor in another thread. */
  readonly buffer: SharedArrayBuffer
  private readonly header: Int32Array
  private readonly networks = new NetworkSet()
  private loadedSequence = 0

  constructor(buffer = new SharedArrayBuffer(HEADER_BYTES + MAX_TRUSTED_PROXY_NETWORKS * NETWORK_BYTES)) {
    this.buffer = buffer
    this.header = new Int32Array(buffer)
  }

  /** Replaces the networks with at most MAX_TRUSTED_PROXY_NETWORKS concatenated ones (network.ts). */
  replace(networks: Uint8Array): this {
    Atomics.add(this.header, SEQLOCK, 1)
    new Uint8Array(this.buffer).set(networks, HEADER_BYTES)
    this.header[BYTE_COUNT] = networks.length
    Atomics.add(this.header, SEQLOCK, 1)
    return this
  }

  /** The current networks. While another thread replaces them, these are the previous ones. */
  get current(): NetworkSet {
    const sequence = Atomics.load(this.header, SEQLOCK)
    if (sequence !== this.loadedSequence && (sequence & 1) === 0) {
      const bytes = new Uint8Array(this.buffer, HEADER_BYTES, this.header[BYTE_COUNT]).slice()
      if (Atomics.load(this.header, SEQLOCK) === sequence) {
        this.networks.load(splitNetworks(bytes))
        this.loadedSequence = sequence
      }
    }
    return this.networks
  }
}
