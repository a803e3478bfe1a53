// The agent's report on whether peers on the Internet can connect to it (docs/agent/networking.md).

export type PortMappingProtocol = 'PCP' | 'NAT-PMP' | 'UPnP'

export const REACHABILITY_STATES = [
  /** A TCP connection has recently arrived from the Internet. Only this state is proof. */
  'reachable',
  /** The router forwards the port. */
  'mapped',
  /** This machine has a public IPv4 address. */
  'public-address',
  /** The first attempt to map the port has not ended. */
  'searching',
  'mapping-failed',
  'mapping-off',
  /** The router forwards the port, but its own external address is private. */
  'double-nat',
  /** The agent listens only on loopback. */
  'loopback',
  /** The agent uses a proxy and does not listen. */
  'proxied',
] as const

export type ReachabilityState = (typeof REACHABILITY_STATES)[number]

export type PortMapping = {
  readonly protocol: PortMappingProtocol
  /** The router's external address, or null if it does not report one. */
  readonly externalAddress: string | null
  readonly tcpPort: number
  /** The external UDP port, or null if it is not mapped. */
  readonly udpPort: number | null
}

export type Reachability = {
  readonly state: ReachabilityState
  /** This machine's IPv4 address on the route to the Internet, or null if there is none. */
  readonly localAddress: string | null
  readonly mapping: PortMapping | null
  /** Why the last mapping attempt failed, or that the bound interface is down, in English. Otherwise null. */
  readonly problem: string | null
}
