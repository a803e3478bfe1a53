// A whole agent, from its folders to its control port, and back again. Refuses: two agents on one data
// folder.

import { dirname, resolve } from 'node:path'
import type { Logger } from '@skep/cli/log.ts'
import type { PairingOffer } from '@skep/wire/control.ts'
import { Commanded } from './commanded.ts'
import { Boundary } from './disk/ownership/boundary.ts'
import { makeFolder, makePrivateFolder } from './files.ts'
import { newReach } from './finding/reach.ts'
import { lockFolder } from './lock.ts'
import { openControl } from './open-control.ts'
import { openWays } from './open-ways.ts'
import type { AgentConfig } from './options.ts'
import { Places } from './places.ts'
import { openPublishDir, publishFolder } from './publish-dir.ts'
import { STOPS } from './refusals.ts'
import { Room } from './room.ts'
import { servicesOf, tellName } from './services.ts'
import { AS_IT_IS, Session } from './session.ts'
import type { Found } from './sources.ts'
import { watchFolder } from './watch-dir.ts'

/** What was not given may be decided by the machine. */
export type Opening = {
  readonly config: AgentConfig
  readonly isDefault: (key: keyof AgentConfig) => boolean
  readonly version: string
  readonly log: Logger
  /** Typed services that are told what is published here, beside those of trackers by HTTP. */
  readonly services?: readonly string[]
  /** Of the cluster that runs beside it, if one does; its pages show it. */
  readonly cluster?: { readonly origins: readonly string[]; readonly tokenFile: string } | null
  /** What ends, in the opposite order of what began. */
  readonly ends: (() => unknown)[]
}

export type RunningAgent = {
  /** `HOST:PORT` of the control port. */
  readonly control: string
  readonly listenPort: number
  readonly downloadDir: string
  /** A code by which a device may be paired with it. */
  offer(): PairingOffer
  /** Trackers have heard that it goes, or had some seconds for it. */
  stop(): Promise<void>
}

/** The data folder is another agent's. */
export class InUse extends Error {}

/** Returns the directories that torrents may use, and those that hold Skep's own state. */
function boundaryOf({ config, cluster }: Opening): Boundary {
  const { downloadDir, shareDirs, publishDir, dataDir } = config
  // `skep start` puts the agent's data directory inside the tracker's.
  const reserved = cluster ? [dataDir, dirname(resolve(dataDir))] : [dataDir]
  return new Boundary([downloadDir, ...shareDirs, ...(publishDir === null ? [] : [publishDir])], reserved)
}

/** Rejects with `InUse`, `PortTaken`, `UsageError`, or what a file system says. */
export async function openAgent(options: Omit<Opening, 'ends'>): Promise<RunningAgent> {
  const opening: Opening = { ...options, ends: [] }
  const { config, ends } = opening
  const { dataDir, maxDown, maxUp } = config
  const downloadDir = resolve(config.downloadDir)
  const stop = async (): Promise<void> => {
    for (const end of ends.splice(0).reverse()) await end()
  }
  try {
    await makePrivateFolder(dataDir)
    await makeFolder(downloadDir)
    const unlock = lockFolder(dataDir)
    if (unlock === null) throw new InUse(`${dataDir} is in use by another agent; change --data-dir`)
    ends.push(unlock)

    const boundary = boundaryOf(opening)
    const shared = await openWays(opening, boundary)
    const session = new Session({ shared, dataDir, limits: { down: maxDown, up: maxUp } })
    await session.open()
    ends.push(() => session.stop())
    const services = servicesOf(opening.services ?? [], shared.extraTrackers)
    if (config.name !== null) ends.push(tellName(shared, services, config.name, () => session.rows()))

    if (config.watchDir !== null) {
      const add = (found: Found): Promise<unknown> => session.add(found, { ...AS_IT_IS, folder: downloadDir })
      ends.push(await watchFolder({ folder: config.watchDir, add, log: options.log }))
    }

    const folder = config.publishDir === null ? null : await openPublishDir(config.publishDir, config)
    const places = new Places(
      [downloadDir, ...config.shareDirs, ...(folder === null ? [] : [folder])],
      boundary,
    )
    const { name, version } = { name: config.name ?? 'agent', version: options.version }
    const room = new Room(downloadDir)
    await room.look()
    const stopping = new AbortController()
    let publishing = Promise.resolve()
    ends.push(() => {
      stopping.abort(STOPS())
      return publishing
    })
    const commands = new Commanded({
      ...{ room, signal: stopping.signal },
      ...{ shared, session, places, downloadDir, name, version, services: opening.services ?? [] },
      hasCluster: (opening.cluster ?? null) !== null,
      reach: (url) => newReach([url]),
    })
    if (folder !== null)
      publishing = publishFolder({
        ...{ folder, log: options.log, signal: stopping.signal },
        torrents: () =>
          Array.from(session.entries.values(), ({ kept, files }) => ({
            ...kept,
            names: files?.ledger.files.map(({ path }) => path) ?? kept.names,
          })),
        publish: (origin, hybridHash) => commands.publishFromDir(origin, hybridHash),
        remove: async (infoHash) => void (await session.remove(session.find([infoHash]), false)),
      })
    const control = await openControl(opening, {
      agent: commands,
      totals: () => shared.peers.totals(),
      dht: () => shared.dht?.view() ?? null,
    })
    return { control: control.place, offer: control.offer, listenPort: shared.peers.port, downloadDir, stop }
  } catch (error) {
    await stop()
    throw error
  }
}
