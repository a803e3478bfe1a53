// Binds sockets to one network interface in the Linux kernel, and detects changes of that interface.
// Binding to the interface's address is not enough, because Linux routes by destination.

import { networkInterfaces } from 'node:os'
import { requireNativeCalls } from '@skep/native/koffi.ts'
import { interfaceIndexOf, trySetOption } from '@skep/native/sockets.ts'
import { UsageError } from '@skep/runtime/command.ts'
import { scopeOf } from '@skep/wire/net/scope.ts'

/** Linux gives loopback this index in every network namespace. */
const LOOPBACK_INDEX = 1

/** True for 127.0.0.0/8 and ::1. IPv6 addresses that embed an IPv4 loopback address do not count. */
export function isLoopback(address: string): boolean {
  return address === '::1' || (!address.includes(':') && scopeOf(address) === 'loopback')
}

export class BoundInterface {
  readonly name: string
  /** The kernel's number for the interface, or 0 if it is missing. A recreated interface gets a new one. */
  private index = 0
  /** The interface's addresses, without IPv6 link-local ones. Empty while it is down. */
  addresses: readonly string[] = []

  /** Throws a `UsageError` without native calls. The interface need not exist yet. */
  constructor(name: string) {
    requireNativeCalls('--bind-interface (unlike --proxy or the kill switch of a VPN)', UsageError)
    this.name = name
    this.refresh()
  }

  get isUp(): boolean {
    return this.addresses.length > 0
  }

  /** Reads the interface's state. Returns true if it has changed since the last call. */
  refresh(): boolean {
    const before = `${this.index} ${this.addresses}`
    let addresses: string[]
    try {
      addresses = (networkInterfaces()[this.name] ?? []).map(({ address }) => address)
    } catch {
      // The process has run out of file descriptors. The next call tries again.
      return false
    }
    this.index = interfaceIndexOf(this.name)
    this.addresses = this.index === 0 ? [] : addresses.filter((address) => !/^fe80:/.test(address)).sort()
    if (!this.isUp) this.index = 0
    return before !== `${this.index} ${this.addresses}`
  }

  /** Throws unless the interface has an address in the family of `remoteAddress`. */
  assertCanReach(remoteAddress: string): void {
    if (this.hasFamilyOf(remoteAddress)) return
    const problem = this.isUp ? `has no IPv${remoteAddress.includes(':') ? 6 : 4} address` : 'is down'
    throw new Error(`the interface ${this.name} ${problem}`)
  }

  /**
   * Binds a socket to the interface. `address` is its local or remote address. Throws if the kernel refuses,
   * or if `fd` is null because Node.js does not reveal it.
   *
   * The socket is bound to loopback instead if `address` is a loopback address, or if the interface has no
   * address in that family. It then keeps its port, but nothing that it sends leaves the machine. Otherwise
   * the kernel would take the source address from another interface, and reveal it.
   */
  bindSocket(fd: number | null, address: string, isDualStack = false): void {
    if (fd === null)
      throw new Error(`--bind-interface does not support Node.js ${process.version}; upgrade Skep`)
    const isUsable = !isLoopback(address) && (isDualStack ? this.isUp : this.hasFamilyOf(address))
    if (!trySetOption(fd, 'SO_BINDTOIFINDEX', isUsable ? this.index : LOOPBACK_INDEX))
      throw new Error(`cannot bind a socket to ${this.name}: --bind-interface needs Linux 5.7 or later`)
  }

  private hasFamilyOf(address: string): boolean {
    return this.addresses.some((own) => own.includes(':') === address.includes(':'))
  }
}
