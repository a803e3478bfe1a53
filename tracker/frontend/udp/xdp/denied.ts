// Keeps the XDP program's map of denied networks in sync with the replicated list, and reads its drop
// counter. The workers check the same list for traffic that the program passes to the kernel.

import { deleteMapEntry, readMapEntry, setMapEntry } from '../../../native/bpf.ts'
import { deniedNetworks, deniedNetworksSeqlockValue } from '../../../swarm/table/networks.ts'
import type { Store } from '../../../swarm/table/store.ts'
import type { XdpAttachment } from './attach.ts'
import { DROP_COUNTERS_BYTES, NETWORK_KEY_BYTES } from './program.ts'

/** The 96-bit prefix of IPv4-mapped addresses, in hex. */
const IPV4_MAPPED_PREFIX_HEX = '00000000000000000000ffff'

export class XdpDenyList {
  private readonly attachment: XdpAttachment
  private readonly store: Store
  /** The denied networks that are in the XDP program's map, each as prefix length and address in hex. */
  private installedNetworks = new Set<string>()
  private syncedDenyListVersion = 0
  private readonly dropCounters = new BigUint64Array(DROP_COUNTERS_BYTES / 8)

  constructor(attachment: XdpAttachment, store: Store) {
    this.attachment = attachment
    this.store = store
  }

  /**
   * Updates the XDP program's map if the list of denied networks has changed. Throws if the kernel rejects an
   * update.
   */
  sync(): void {
    const sequence = deniedNetworksSeqlockValue(this.store)
    if (sequence === this.syncedDenyListVersion || (sequence & 1) === 1) return
    const current = new Set(deniedNetworks(this.store).map((row) => Buffer.from(row).toString('hex')))
    // Delete old networks before adding new ones, because the BPF map has room for only one full deny list.
    for (const row of this.installedNetworks)
      if (!current.has(row)) deleteMapEntry(this.attachment.deniedNetworkMapFd, lpmTrieKeyOf(row))
    const value = new Uint32Array([1])
    for (const row of current)
      if (!this.installedNetworks.has(row))
        setMapEntry(this.attachment.deniedNetworkMapFd, lpmTrieKeyOf(row), value)
    this.installedNetworks = current
    this.syncedDenyListVersion = sequence
  }

  /** Returns the number of dropped datagrams over all queues. */
  droppedDatagramCount(): number {
    readMapEntry(this.attachment.dropCounterMapFd, new Uint32Array(1), this.dropCounters)
    return Number(this.dropCounters.reduce((sum, count) => sum + count))
  }
}

function lpmTrieKeyOf(row: string): Uint8Array {
  const [prefix, address] = [Number.parseInt(row.slice(0, 8), 16), row.slice(8)]
  const key = Buffer.allocUnsafe(NETWORK_KEY_BYTES)
  key.writeUInt32LE(32 + prefix, 0)
  key.writeUInt32LE(prefix > 96 && address.startsWith(IPV4_MAPPED_PREFIX_HEX) ? 4 : 6, 4)
  key.write(address, 8, 'hex')
  return key
}
