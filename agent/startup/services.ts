// Opens the services that all torrents share: the disk, the peer listener and peer discovery (trackers, DHT
// and LSD). The agent still starts if the DHT cannot be opened.

import { randomInt } from 'node:crypto'
import { join } from 'node:path'
import { trustCaFile } from '@skep/cli/tls/trust.ts'
import { newAddressPolicy } from '../discovery/address-policy.ts'
import { limitConcurrency } from '../discovery/concurrency.ts'
import { DEFAULT_BOOTSTRAP_NODES, type Dht, openDht } from '../discovery/dht/dht.ts'
import { openLanTrackerDiscovery } from '../discovery/local/clusters.ts'
import { openLocalDiscovery } from '../discovery/local/local.ts'
import { createDnsCache } from '../discovery/resolver.ts'
import { openTrackers } from '../discovery/trackers/trackers.ts'
import { openPeerManager, type PeerManager, type PeerManagerOptions } from '../engine/peer-manager.ts'
import { colocatedClientKeyFile } from '../options.ts'
import type { SessionContext } from '../session/context.ts'
import { MAX_CONCURRENT_XS_DOWNLOADS } from '../session/sources.ts'
import { TorrentRecordStore } from '../session/state/state-store.ts'
import { createPreallocator } from '../storage/fs/preallocate.ts'
import { readFileIfExists, writeFileAtomic } from '../storage/fs/state-files.ts'
import type { WriteBoundary } from '../storage/guard/boundary.ts'
import { SharedDiskResources } from '../storage/io/disk.ts'
import type { StartupContext } from './agent.ts'
import { loadAnnounceSigner } from './client-key.ts'
import { listenWithPortFallback } from './ports.ts'
import { openTrackerCache } from './tracker-cache.ts'

/** Interval between saves of the DHT routing table, in milliseconds. */
const DHT_SAVE_INTERVAL_MS = 30 * 60_000

/** Opens the shared services. Rejects if the peer port cannot be bound. */
export async function openSharedServices(
  { config, isOptionAtDefault, version, log, shutdownCleanups }: StartupContext,
  boundary: WriteBoundary,
): Promise<SessionContext> {
  const signer =
    config.clientKeyFile === null
      ? await loadAnnounceSigner(colocatedClientKeyFile(process.env), false)
      : await loadAnnounceSigner(config.clientKeyFile, true)
  await trustCaFile(config.ca)
  const preallocate = config.allocation === 'full' ? createPreallocator() : null
  if (config.allocation === 'full' && preallocate === null)
    log.warn('--allocation full needs Linux; using sparse files')
  const disk = new SharedDiskResources({
    rehashCompletedFiles: config.recheck === 'all',
    preallocate,
    boundary,
  })
  shutdownCleanups.push(() => disk.close())
  const peerManager = await listenWithPortFallback(
    { flagName: '--listen-port', port: config.listenPort, isDefaultPort: isOptionAtDefault('listenPort') },
    log,
    (listenPort) =>
      openPeerListener(
        {
          disk,
          listenPort,
          version,
          agentName: config.name ?? '',
          encryption: config.encryption,
          connectionLimits: { maxConnections: config.maxConnections },
          torrentLimits: {
            maxConnections: config.maxTorrentConnections,
            uploadSlots: config.uploadSlots,
          },
        },
        config.listenHost,
      ),
  )
  shutdownCleanups.push(() => peerManager.stop())
  const found = await openTrackerCache(config.dataDir, config.trackers, log)
  const names = createDnsCache({
    savedAddressesByHost: found.names,
    onAddressesChanged: found.saveResolvedAddresses,
  })
  const userAgent = `Skep/${version}`
  const trackerClient = openTrackers({
    addressPolicy: newAddressPolicy(config.trackers, undefined, names),
    announceKey: randomInt(2 ** 32 - 1),
    getListenPort: () => peerManager.listenPort,
    userAgent,
    signer,
  })
  shutdownCleanups.push(() => trackerClient.stop())
  const localServiceDiscovery = config.lsd
    ? openLocalDiscovery({ getListenPort: () => peerManager.listenPort })
    : null
  shutdownCleanups.push(() => localServiceDiscovery?.stop())
  const lanTrackerDiscovery = config.lsd
    ? openLanTrackerDiscovery({ savedTiers: found.tiers, onTiersChanged: found.saveDiscoveredTiers })
    : null
  shutdownCleanups.push(() => lanTrackerDiscovery?.stop())
  return {
    log,
    peerManager,
    trackerClient,
    signer,
    localServiceDiscovery,
    lanTrackerDiscovery,
    now: Date.now,
    addressPolicy: newAddressPolicy(config.trackers),
    userAgent,
    magnetXsDownloadLimit: limitConcurrency(MAX_CONCURRENT_XS_DOWNLOADS),
    dht: await startDht({ config, isOptionAtDefault, version, log, shutdownCleanups }, peerManager),
    recordStore: new TorrentRecordStore(config.dataDir),
    extraTrackerUrls: config.trackers,
  }
}

/** Opens the peer listener. Falls back from `::` to `0.0.0.0` on machines without IPv6. */
async function openPeerListener(options: PeerManagerOptions, listenHost: string): Promise<PeerManager> {
  try {
    return await openPeerManager({ ...options, listenHost })
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (listenHost !== '::' || (code !== 'EAFNOSUPPORT' && code !== 'EADDRNOTAVAIL')) throw error
    return await openPeerManager({ ...options, listenHost: '0.0.0.0' })
  }
}

/**
 * Opens the DHT, preferably on the UDP port with the same number as the peer port. Returns null if it is
 * disabled or fails to start.
 */
async function startDht(
  { config, log, shutdownCleanups }: StartupContext,
  peers: PeerManager,
): Promise<Dht | null> {
  const { dht: mode, dhtBootstrap, dhtReadOnly: readOnly, dataDir, listenHost: host } = config
  const { listenPort } = peers
  if (mode === 'off') return null
  const path = join(dataDir, 'dht')
  const savedState = await readFileIfExists(path)
  const open = (port: number): Promise<Dht> =>
    openDht({
      host,
      port,
      mode,
      savedState,
      readOnly,
      bootstrapHostPorts: dhtBootstrap.length > 0 ? dhtBootstrap : DEFAULT_BOOTSTRAP_NODES,
      warn: (line) => log.warn(line),
    })
  try {
    const dht = await open(listenPort).catch((error: Error) => {
      log.warn(`UDP port ${listenPort} is not available for the DHT; using a free port (${error.message})`)
      return open(0)
    })
    peers.enableDhtPortMessages(dht)
    const save = (): Promise<void> =>
      writeFileAtomic(path, dht.encodeState()).catch((error: Error) =>
        log.warn({ reason: error.message }, 'cannot save the DHT routing table'),
      )
    const timer = setInterval(() => void save(), DHT_SAVE_INTERVAL_MS)
    shutdownCleanups.push(async () => {
      clearInterval(timer)
      await save()
      await dht.close()
    })
    return dht
  } catch (error) {
    log.warn(`running without the DHT: ${(error as Error).message}`)
    return null
  }
}
