// Sockets that send link-local multicast (TTL 1) on each network interface and receive the unicast responses.
// The caller updates the interfaces as they change.

import type { Socket } from 'node:dgram'
import { networkInterfaces } from '@skep/runtime/system-state.ts'
import type { Network } from '../../network/network.ts'

/** An IPv4 and an IPv6 multicast group that share a port. */
export type MulticastGroup = { readonly 4: string; readonly 6: string; readonly port: number }

/** A network interface together with one of its address families. */
export type NetworkInterface = { readonly name: string; readonly family: 4 | 6; readonly address: string }

/**
 * Returns the current interfaces, or only the one named `onlyName`. Loopback is included only if there is no
 * other.
 */
export function listNetworkInterfaces(onlyName: string | null = null): NetworkInterface[] {
  const links = new Map<string, NetworkInterface & { readonly internal: boolean }>()
  for (const [name, addresses] of Object.entries(networkInterfaces()))
    for (const { address, family: text, internal } of addresses ?? []) {
      const family = text === 'IPv6' ? 6 : 4
      if (!links.has(`${name} ${family}`)) links.set(`${name} ${family}`, { name, family, address, internal })
    }
  const all = [...links.values()].filter(({ name }) => onlyName === null || name === onlyName)
  const external = all.filter(({ internal }) => !internal)
  return (external.length > 0 ? external : all).map(({ name, family, address }) => ({
    name,
    family,
    address,
  }))
}

/** Returns the interface identifier that node:dgram expects. */
export function multicastInterfaceId({ family, name, address }: NetworkInterface): string {
  return family === 6 ? `::%${name}` : address
}

export class MulticastSenders {
  private readonly socketsByInterface = new Map<
    string,
    { readonly networkInterface: NetworkInterface; readonly socket: Socket | null }
  >()
  private readonly onMessage: (bytes: Uint8Array, from: string) => void
  private readonly network: Network

  constructor(network: Network, onMessage: (bytes: Uint8Array, from: string) => void = () => {}) {
    this.network = network
    this.onMessage = onMessage
  }

  /** Opens a sending socket for each new interface, and closes those of interfaces no longer listed. */
  setInterfaces(links: readonly NetworkInterface[]): void {
    const before = new Set(this.socketsByInterface.keys())
    for (const networkInterface of links) {
      const key = JSON.stringify(networkInterface)
      if (!before.delete(key))
        this.socketsByInterface.set(key, {
          networkInterface,
          socket: this.openSendingSocket(networkInterface),
        })
    }
    for (const key of before) {
      this.socketsByInterface.get(key)!.socket?.close()
      this.socketsByInterface.delete(key)
    }
  }

  sendOnAllInterfaces(group: MulticastGroup, bytes: (family: 4 | 6) => Uint8Array): void {
    // Send errors, such as from an unplugged cable, are ignored because messages repeat.
    for (const { networkInterface, socket } of this.socketsByInterface.values())
      socket?.send(bytes(networkInterface.family), group.port, group[networkInterface.family], () => {})
  }

  close(): void {
    this.setInterfaces([])
  }

  /** Opens a sending socket on the interface. Returns null if it is gone or does not support multicast. */
  private openSendingSocket(link: NetworkInterface): Socket | null {
    let socket: Socket | undefined
    try {
      socket = this.network.bindUdp(link.family, { address: link.family === 6 ? '::' : link.address })
      socket.setMulticastInterface(multicastInterfaceId(link))
      socket.setMulticastTTL(1)
      return socket.on('message', (bytes, { address }) => this.onMessage(bytes, address))
    } catch {
      socket?.close()
      return null
    }
  }
}
