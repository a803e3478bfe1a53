// Keeps the XDP program's map of listening addresses in sync with the interface's addresses. Addresses of
// other interfaces are left out, because their frames arrive on another path or with another VLAN tag.

import { readlinkSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { basename } from 'node:path'
import { parseIPv4, parseIPv6 } from '@skep/wire/net/ip.ts'
import { deleteMapEntry, setMapEntry } from '../../../native/bpf.ts'
import type { XdpAttachment } from './attach.ts'
import { ADDRESS_KEY_BYTES } from './program.ts'

export class XdpAddressMap {
  private readonly attachment: XdpAttachment
  private readonly listenAddresses: readonly string[]
  private readonly interfaceNames: readonly string[]
  private readonly installedKeysByAddress = new Map<string, Uint8Array>()

  constructor(attachment: XdpAttachment, hosts: readonly string[]) {
    this.attachment = attachment
    this.listenAddresses = hosts
    this.interfaceNames = [attachment.interfaceName, bridgeOrBondOf(attachment.interfaceName)]
  }

  /**
   * Updates the XDP program's map with the interface addresses that were added or removed. Throws if the
   * kernel rejects an update.
   */
  sync(): void {
    const { installedKeysByAddress, listenAddresses } = this
    const all = networkInterfaces()
    const current = new Map<string, Uint8Array>()
    for (const { address, family } of this.interfaceNames.flatMap((name) => all[name] ?? []))
      if (listenAddresses.includes(family === 'IPv4' ? '0.0.0.0' : '::') || listenAddresses.includes(address))
        current.set(address, bpfMapKeyOf(address))
    for (const [address, key] of installedKeysByAddress)
      if (!current.has(address)) {
        deleteMapEntry(this.attachment.listenAddressMapFd, key)
        installedKeysByAddress.delete(address)
      }
    for (const [address, key] of current)
      if (!installedKeysByAddress.has(address)) {
        setMapEntry(this.attachment.listenAddressMapFd, key, new Uint32Array([1]))
        installedKeysByAddress.set(address, key)
      }
  }
}

/**
 * Returns the bridge or bond that the interface belongs to, which holds its addresses, or '' if there is
 * none.
 */
function bridgeOrBondOf(name: string): string {
  try {
    return basename(readlinkSync(`/sys/class/net/${name}/master`))
  } catch {
    return ''
  }
}

/** Returns the 16-byte map key of an address. IPv4 addresses are IPv4-mapped. */
function bpfMapKeyOf(address: string): Uint8Array {
  const key = new Uint8Array(ADDRESS_KEY_BYTES)
  const four = parseIPv4(address)
  if (four === null) key.set(parseIPv6(address.split('%')[0]!)!)
  else {
    key.fill(0xff, 10, 12)
    key.set(four, 12)
  }
  return key
}
