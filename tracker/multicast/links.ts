// Lists and watches the network interfaces that multicast uses: the configured ones, or else that of the
// default route. They are polled, because interfaces and addresses can change at any time.

import { readFileSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { hasNativeCalls } from '@skep/native/koffi.ts'
import { interfaceIndexOf } from '@skep/native/sockets.ts'
import type { Endpoint } from '@skep/runtime/options/values.ts'

export type InterfaceAddress = { readonly address: string; readonly prefixLength: number }

/** An interface that is up. `index` is the kernel's interface index, or 0 if unknown. */
export type NetworkInterface = {
  readonly name: string
  readonly index: number
  readonly addresses: readonly InterfaceAddress[]
}

/** Interval at which the network interfaces are checked for changes. */
const INTERFACE_POLL_INTERVAL_MS = 2000

/**
 * Returns the named interfaces that are up. If `names` is empty, returns the default route's interface, if
 * any.
 */
export function listMulticastInterfaces(names: readonly string[]): NetworkInterface[] {
  const all = networkInterfaces()
  const wanted = names.length > 0 ? names : [defaultInterface()].filter((name) => name !== null)
  return [...new Set(wanted)].flatMap((name) => {
    const found = all[name]
    if (found === undefined) return []
    const scope = found.find(({ scopeid }) => (scopeid ?? 0) > 0)?.scopeid ?? 0
    const index = hasNativeCalls() ? interfaceIndexOf(name) : scope
    const addresses = found.map(({ address, cidr }) => ({
      address,
      prefixLength: Number(cidr?.split('/')[1] ?? (address.includes(':') ? 128 : 32)),
    }))
    return [{ name, index, addresses }]
  })
}

/**
 * Returns the interface of the IPv4 or else the IPv6 default route. Returns null if there is none or /proc is
 * unavailable.
 */
function defaultInterface(): string | null {
  try {
    return (
      parseIpv4DefaultInterface(readFileSync('/proc/net/route', 'latin1')) ??
      parseIpv6DefaultInterface(readFileSync('/proc/net/ipv6_route', 'latin1'))
    )
  } catch {
    return null
  }
}

type Route = { readonly name: string; readonly metric: number }

function interfaceWithLowestMetric(routes: readonly Route[]): string | null {
  return routes.toSorted((a, b) => a.metric - b.metric)[0]?.name ?? null
}

function splitTableRows(text: string): string[][] {
  return text.split('\n').map((line) => line.trim().split(/\s+/))
}

/**
 * Finds the default interface in /proc/net/route. Columns: interface, destination, gateway, flags, two
 * counts, metric, mask.
 */
export function parseIpv4DefaultInterface(text: string): string | null {
  return interfaceWithLowestMetric(
    splitTableRows(text)
      .filter((row) => row[1] === '00000000' && row[7] === '00000000')
      .map((row) => ({ name: row[0]!, metric: Number(row[6]) })),
  )
}

/**
 * Finds the default interface in /proc/net/ipv6_route. Columns: destination, prefix length, source, prefix
 * length, next hop, metric, two counts, flags, interface.
 */
export function parseIpv6DefaultInterface(text: string): string | null {
  return interfaceWithLowestMetric(
    splitTableRows(text)
      .filter((row) => /^0+$/.test(row[0]!) && row[1] === '00' && row[9] !== 'lo')
      .map((row) => ({ name: row[9] ?? '', metric: Number.parseInt(row[5] ?? '', 16) })),
  )
}

/** Returns the multicast groups of the IP families for which the network interface has addresses. */
export function groupsForInterfaceFamilies(
  { addresses }: NetworkInterface,
  { group, group6 }: { readonly group: Endpoint | null; readonly group6: Endpoint | null },
): readonly Endpoint[] {
  const hasFamily = (v6: boolean): boolean => addresses.some(({ address }) => address.includes(':') === v6)
  return [hasFamily(false) ? group : null, hasFamily(true) ? group6 : null].filter((item) => item !== null)
}

/**
 * Calls `onChange` with the current network interfaces and again after each change. Returns a function that
 * stops watching.
 */
export function watchNetworkInterfaces(
  names: readonly string[],
  onChange: (links: readonly NetworkInterface[]) => void,
): () => void {
  let seen = ''
  const poll = (): void => {
    let links: NetworkInterface[]
    try {
      links = listMulticastInterfaces(names)
    } catch (error) {
      if (seen === '') throw error
      // No file descriptor is free, so the routes and indexes cannot be read either.
      return
    }
    const text = JSON.stringify(links)
    if (text === seen) return
    seen = text
    onChange(links)
  }
  poll()
  const timer = setInterval(poll, INTERFACE_POLL_INTERVAL_MS)
  return () => clearInterval(timer)
}
