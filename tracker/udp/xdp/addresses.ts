// The addresses of the interface that are listened on, told to the program there, and again when one comes or
// goes. Refuses: addresses of other interfaces, whose frames come by another way or with another tag.

import { readlinkSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { basename } from 'node:path'
import { parseIPv4, parseIPv6 } from '@skep/wire/ip.ts'
import { deleteEntry, setEntry } from '../../native/bpf.ts'
import type { XdpPlace } from './attach.ts'
import { ADDRESS_BYTES } from './program.ts'

export class Addresses {
  private readonly place: XdpPlace
  private readonly hosts: readonly string[]
  private readonly names: readonly string[]
  private readonly known = new Map<string, Uint8Array>()

  constructor(place: XdpPlace, hosts: readonly string[]) {
    this.place = place
    this.hosts = hosts
    this.names = [place.interface, masterOf(place.interface)]
  }

  /** Compares, and tells the program what has changed. Throws where the kernel refuses that. */
  look(): void {
    const { known, hosts } = this
    const all = networkInterfaces()
    const now = new Map<string, Uint8Array>()
    for (const { address, family } of this.names.flatMap((name) => all[name] ?? []))
      if (hosts.includes(family === 'IPv4' ? '0.0.0.0' : '::') || hosts.includes(address))
        now.set(address, keyOf(address))
    for (const [address, key] of known)
      if (!now.has(address)) {
        deleteEntry(this.place.addresses, key)
        known.delete(address)
      }
    for (const [address, key] of now)
      if (!known.has(address)) {
        setEntry(this.place.addresses, key, new Uint32Array([1]))
        known.set(address, key)
      }
  }
}

/** A bridge or bond has the addresses of its ports; '': it is none. */
function masterOf(name: string): string {
  try {
    return basename(readlinkSync(`/sys/class/net/${name}/master`))
  } catch {
    return ''
  }
}

/** 16 bytes; IPv4 mapped. */
function keyOf(address: string): Uint8Array {
  const key = new Uint8Array(ADDRESS_BYTES)
  const four = parseIPv4(address)
  if (four === null) key.set(parseIPv6(address.split('%')[0]!)!)
  else {
    key.fill(0xff, 10, 12)
    key.set(four, 12)
  }
  return key
}
