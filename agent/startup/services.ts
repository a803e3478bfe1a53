// Opens the services that all torrents share: the disk, the peer listener and peer discovery (trackers, DHT
// and LSD). The agent still starts if the DHT cannot be opened.

import { randomInt } from 'node:crypto'
import { join } from 'node:path'
import { trustCaFile } from '@skep/cli/tls/trust.ts'
import { openSigner } from './client-key.ts'
import { Disk } from '../storage/io/disk.ts'
import type { Boundary } from '../storage/guard/boundary.ts'
import { preallocator } from '../storage/fs/preallocate.ts'
import { readFileIfExists, writeFileAtomic } from '../storage/fs/state-files.ts'
import { BOOTSTRAP, type Dht, openDht } from '../discovery/dht/dht.ts'
import { openClusters } from '../discovery/local/clusters.ts'
import { openLocal } from '../discovery/local/local.ts'
import { createDnsCache } from '../discovery/resolver.ts'
import { newReach } from '../discovery/address-policy.ts'
import { openTrackers } from '../discovery/trackers/trackers.ts'
import { openTrackerCache } from './tracker-cache.ts'
import { TorrentRecordStore } from '../session/state/state-store.ts'
import type { StartupContext } from './agent.ts'
import { colocatedKeyFile } from '../options.ts'
import { openPeers, type Peers, type PeersOptions } from '../engine/peer-manager.ts'
import { openPort } from './ports.ts'
import type { Shared } from '../session/context.ts'
import { limitConcurrency } from '../discovery/concurrency.ts'
import { MAX_CONCURRENT_EXACT_SOURCES } from '../session/sources.ts'

/** Interval between saves of the DHT routing table, in milliseconds. */
const DHT_SAVE_MS = 30 * 60_000

/** Opens the shared services. Rejects if the peer port cannot be bound. */
export async function openSharedServices(
  { config, isDefault, version, log, ends }: StartupContext,
  boundary: Boundary,
): Promise<Shared> {
  const signer =
    config.clientKeyFile === null
      ? await openSigner(colocatedKeyFile(process.env), false)
      : await openSigner(config.clientKeyFile, true)
  await trustCaFile(config.ca)
  const preallocate = config.allocation === 'full' ? preallocator() : null
  if (config.allocation === 'full' && preallocate === null)
    log.warn('--allocation full needs Linux; using sparse files')
  const disk = new Disk({ recheckAll: config.recheck === 'all', preallocate, boundary })
  ends.push(() => disk.close())
  const peers = await openPort(
    { flag: '--listen-port', port: config.listenPort, isDefault: isDefault('listenPort') },
    log,
    (listenPort) =>
      listen(
        {
          ...{ disk, listenPort, version, name: config.name ?? '', encryption: config.encryption },
          limits: { connectionsMost: config.maxConnections },
          torrentLimits: {
            connectionsMost: config.maxTorrentConnections,
            uploadSlots: config.uploadSlots,
          },
        },
        config.listenHost,
      ),
  )
  ends.push(() => peers.stop())
  const found = await openTrackerCache(config.dataDir, config.trackers, log)
  const names = createDnsCache({ saved: found.names, onFound: found.onName })
  const userAgent = `Skep/${version}`
  const trackers = openTrackers({
    reach: newReach(config.trackers, undefined, names),
    key: randomInt(2 ** 32 - 1),
    port: () => peers.port,
    userAgent,
    signer,
  })
  ends.push(() => trackers.stop())
  const local = config.lsd ? openLocal({ port: () => peers.port }) : null
  ends.push(() => local?.stop())
  const clusters = config.lsd ? openClusters({ saved: found.tiers, onFound: found.onTiers }) : null
  ends.push(() => clusters?.stop())
  return {
    ...{ log, peers, trackers, signer, local, clusters, now: Date.now },
    reach: newReach(config.trackers),
    userAgent,
    exactSourceLimit: limitConcurrency(MAX_CONCURRENT_EXACT_SOURCES),
    dht: await startDht({ config, isDefault, version, log, ends }, peers),
    keeping: new TorrentRecordStore(config.dataDir),
    extraTrackers: config.trackers,
  }
}

/** Opens the peer listener. Falls back from `::` to `0.0.0.0` on machines without IPv6. */
async function listen(options: PeersOptions, listenHost: string): Promise<Peers> {
  try {
    return await openPeers({ ...options, listenHost })
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (listenHost !== '::' || (code !== 'EAFNOSUPPORT' && code !== 'EADDRNOTAVAIL')) throw error
    return await openPeers({ ...options, listenHost: '0.0.0.0' })
  }
}

/**
 * Opens the DHT, preferably on the UDP port with the same number as the peer port. Returns null if it is
 * disabled or fails to start.
 */
async function startDht({ config, log, ends }: StartupContext, peers: Peers): Promise<Dht | null> {
  const { dht: mode, dhtBootstrap, dhtReadOnly: readOnly, dataDir, listenHost: host } = config
  const { port } = peers
  if (mode === 'off') return null
  const path = join(dataDir, 'dht')
  const saved = await readFileIfExists(path)
  const open = (port: number): Promise<Dht> =>
    openDht({
      ...{ host, port, mode, saved, readOnly },
      bootstrap: dhtBootstrap.length > 0 ? dhtBootstrap : BOOTSTRAP,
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
        log.warn({ why: error.message }, 'cannot save the DHT routing table'),
      )
    const timer = setInterval(() => void save(), DHT_SAVE_MS)
    ends.push(async () => {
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
