// Starts port mapping and connects it to the listener, the announces and the network's changes.

import { randomBytes } from 'node:crypto'
import { PCP_NONCE_BYTES } from '@skep/wire/net/pcp.ts'
import type { PeerManager } from '../engine/peer-manager.ts'
import type { Network } from '../network/network.ts'
import { PortMapper } from '../network/port-mapping/port-mapper.ts'
import type { UdpPort } from '../network/udp-port.ts'
import type { StateDatabase } from '../storage/database/database.ts'
import { put } from '../storage/schema/keys.ts'
import type { StartupContext } from './context.ts'

/** Maximum time that startup waits for the router, so that the first announces have the granted port. */
const STARTUP_WAIT_MS = 300

export async function startPortMapper(
  { config, log, shutdownCleanups }: StartupContext,
  database: StateDatabase,
  network: Network,
  peerManager: PeerManager,
  udpPort: UdpPort | null,
): Promise<PortMapper> {
  const isEnabled = config.portMapping && !network.isProxied
  if (config.portMapping && !isEnabled) log.warn('--port-mapping has no effect with --proxy: no port is open')
  const mapper = new PortMapper({
    isEnabled,
    network,
    log,
    listenHost: config.listenHost,
    pcpNonce: isEnabled ? await loadPcpNonce(database) : new Uint8Array(),
    getPorts: () => ({ tcp: peerManager.listenPort, udp: udpPort?.port ?? null }),
    onMappingChange: (mapping) => network.setExternalPort(peerManager.listenPort, mapping?.tcpPort),
  })
  peerManager.connectionManager.onTcpAccepted = (address) => mapper.recordIncomingConnection(address)
  const refresh = (): void => mapper.refreshNow()
  shutdownCleanups.push(() => mapper.stop(), network.onChange(refresh))
  await mapper.waitForFirstAttempt(STARTUP_WAIT_MS)
  return mapper
}

/** Returns the stored nonce or a new one. With it, the agent can take over its mappings after a crash. */
async function loadPcpNonce(database: StateDatabase): Promise<Uint8Array> {
  const stored = await database.get('pcp-nonce')
  if (stored?.length === PCP_NONCE_BYTES) return stored
  const nonce = randomBytes(PCP_NONCE_BYTES)
  // Port mapping works without a stored nonce, as on a full disk.
  await database.write([put('pcp-nonce', nonce)]).catch(() => {})
  return nonce
}
