// Opens the services that all torrents share: the disk, the peer listener and peer discovery (trackers, DHT
// and LSD). The agent still starts if the DHT cannot be opened.

import { randomInt } from 'node:crypto'
import { join } from 'node:path'
import { trustCaFile } from '@skep/cli/tls/trust.ts'
import { newAddressPolicy } from '../discovery/address-policy.ts'
import { limitConcurrency } from '../discovery/concurrency.ts'
import { DEFAULT_BOOTSTRAP_NODES, type Dht, openDht } from '../discovery/dht/dht.ts'
import { openClusters } from '../discovery/local/clusters.ts'
import { openLocalDiscovery } from '../discovery/local/local.ts'
import { createDnsCache } from '../discovery/resolver.ts'
import { openTrackers } from '../discovery/trackers/trackers.ts'
import { openPeerManager, type PeerManager, type PeerManagerOptions } from '../engine/peer-manager.ts'
import { colocatedKeyFile } from '../options.ts'
import type { SessionContext } from '../session/context.ts'
import { MAX_CONCURRENT_EXACT_SOURCES } from '../session/sources.ts'
import { TorrentRecordStore } from '../session/state/state-store.ts'
import { createPreallocator } from '../storage/fs/preallocate.ts'
import { readFileIfExists, writeFileAtomic } from '../storage/fs/state-files.ts'
import type { Boundary } from '../storage/guard/boundary.ts'
import { Disk } from '../storage/io/disk.ts'
import type { StartupContext } from './agent.ts'
import { openSigner } from './client-key.ts'
import { openPort } from './ports.ts'
import { openTrackerCache } from './tracker-cache.ts'

/** Interval between saves of the DHT routing table, in milliseconds. */
const DHT_SAVE_MS = 30 * 60_000

/** Opens the shared services. Rejects if the peer port cannot be bound. */
export async function openSharedServices(
  { config, isDefault, version, log, cleanups }: StartupContext,
  boundary: Boundary,
): Promise<SessionContext> {
  const signer =
    config.clientKeyFile === null
      ? await openSigner(colocatedKeyFile(process.env), false)
      : await openSigner(config.clientKeyFile, true)
  await trustCaFile(config.ca)
  const preallocate = config.allocation === 'full' ? createPreallocator() : null
  if (config.allocation === 'full' && preallocate === null)
    log.warn('--allocation full needs Linux; using sparse files')
  const disk = new Disk({ recheckAll: config.recheck === 'all', preallocate, boundary })
  cleanups.push(() => disk.close())
  const peers = await openPort(
    { flag: '--listen-port', port: config.listenPort, isDefault: isDefault('listenPort') },
    log,
    (listenPort) =>
      openPeerListener(
        {
          disk,
          listenPort,
          version,
          name: config.name ?? '',
          encryption: config.encryption,
          limits: { maxConnections: config.maxConnections },
          torrentLimits: {
            maxConnections: config.maxTorrentConnections,
            uploadSlots: config.uploadSlots,
          },
        },
        config.listenHost,
      ),
  )
  cleanups.push(() => peers.stop())
  const found = await openTrackerCache(config.dataDir, config.trackers, log)
  const names = createDnsCache({ saved: found.names, onFound: found.onName })
  const userAgent = `Skep/${version}`
  const trackers = openTrackers({
    addressPolicy: newAddressPolicy(config.trackers, undefined, names),
    key: randomInt(2 ** 32 - 1),
    port: () => peers.port,
    userAgent,
    signer,
  })
  cleanups.push(() => trackers.stop())
  const localDiscovery = config.lsd ? openLocalDiscovery({ port: () => peers.port }) : null
  cleanups.push(() => localDiscovery?.stop())
  const clusters = config.lsd ? openClusters({ saved: found.tiers, onFound: found.onTiers }) : null
  cleanups.push(() => clusters?.stop())
  return {
    log,
    peers,
    trackers,
    signer,
    localDiscovery,
    clusters,
    now: Date.now,
    addressPolicy: newAddressPolicy(config.trackers),
    userAgent,
    exactSourceLimit: limitConcurrency(MAX_CONCURRENT_EXACT_SOURCES),
    dht: await startDht({ config, isDefault, version, log, cleanups }, peers),
    recordStore: new TorrentRecordStore(config.dataDir),
    extraTrackers: config.trackers,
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
async function startDht({ config, log, cleanups }: StartupContext, peers: PeerManager): Promise<Dht | null> {
  const { dht: mode, dhtBootstrap, dhtReadOnly: readOnly, dataDir, listenHost: host } = config
  const { port } = peers
  if (mode === 'off') return null
  const path = join(dataDir, 'dht')
  const saved = await readFileIfExists(path)
  const open = (port: number): Promise<Dht> =>
    openDht({
      host,
      port,
      mode,
      saved,
      readOnly,
      bootstrap: dhtBootstrap.length > 0 ? dhtBootstrap : DEFAULT_BOOTSTRAP_NODES,
      warn: (line) => log.warn(line),
    })
  try {
    const dht = await open(port).catch((error: Error) => {
      log.warn(`UDP port ${port} is not available for the DHT; using a free port (${error.message})`)
      return open(0)
    })
    peers.useDht(dht)
    const save = (): Promise<void> =>
      writeFileAtomic(path, dht.save()).catch((error: Error) =>
        log.warn({ reason: error.message }, 'cannot save the DHT routing table'),
      )
    const timer = setInterval(() => void save(), DHT_SAVE_MS)
    cleanups.push(async () => {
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
