// A replica from start to stop, as a story: which threads there are, who talks to whom, what ends what.
// Refuses: deciding anything about data; and half a replica: if one part fails, all end.

import { accessFiles } from './access/lists.ts'
import { talkersBuffer } from './budget/talkers.ts'
import { changesOf } from './control/changes.ts'
import type { Asked } from './control/cluster.ts'
import { elsewhere } from './control/members.ts'
import { topOf } from './control/top.ts'
import { NamedPeers } from './http/named.ts'
import { startNotices } from './notices/start.ts'
import { type Ground, openGround, type RunOptions } from './opening/ground.ts'
import { openHttp } from './opening/http.ts'
import { numberOf, openMember } from './opening/member.ts'
import {
  birthWarnings,
  hostsOf,
  httpLimitsOf,
  sharedMemoryOf,
  udpOptionsOf,
  udpWarnings,
} from './opening/parts.ts'
import { type Resting, rest } from './opening/rest.ts'
import { startSaves } from './opening/saves.ts'
import { startReport } from './stats/report.ts'
import type { Settings } from './swarm/settings.ts'
import { Store } from './swarm/store.ts'
import { monotonicMs, SERVING } from './threads/state.ts'
import { startUdpWorkers, type UdpPorts } from './udp/start.ts'

export type Running = {
  readonly ports: UdpPorts & {
    readonly http: number
    readonly control: number
    /** Of probes; 0: they have none of their own. */
    readonly health: number
  }
  /** The addresses really listened on. */
  readonly hosts: readonly string[]
  readonly networkKey: { readonly path: string; readonly made: boolean }
  readonly warnings: readonly string[]
  /** The number by which people call this replica, as the members agree on it; 0: not known yet. */
  number(): Promise<number>
  /** In force now, whatever the options say. */
  settings(): Settings
  /** Announces are answered. */
  readonly serving: Promise<void>
  /** What somebody asked of it by the control API. */
  readonly asked: Promise<Asked>
  /** Why this replica is no member of its cluster any more; '' while it is one. */
  removed(): string
  /** Resolves with the reason when any part ends by itself. */
  readonly failed: Promise<Error>
  stop(options: { readonly purge: boolean }): Promise<void>
  /** Stops it, but for the control API, probes and the page, so that it can be started again. */
  rest(): Promise<Resting<Running>>
}

/**
 * Rejects when a part cannot start; what had started is stopped first. `again`: where it stands already after
 * a stop that left it there, and stays.
 */
export async function run(options: RunOptions, again: Ground | null = null): Promise<Running> {
  const ground = again ?? (await openGround(options))
  const { setup, version, log, signal } = options
  const { config, sources } = setup
  const hosts = hostsOf(config, sources)
  const { door, health, networkKey, tls } = ground
  const stops: ((purge: boolean) => unknown)[] = []
  const stop = async (purge: boolean): Promise<void> => {
    for (const each of stops.splice(0).reverse()) await each(purge)
  }
  try {
    const lists = await accessFiles(config, log, signal)
    stops.push(lists.stop)

    // What all threads share: a few control words, and three rings for each front end.
    const { buffer, control, workers, main, relays, useDgram, close } = await sharedMemoryOf(config)
    stops.push(close)

    // The replica thread: Raft, the log, the other replicas, and the only writer of the swarm table.
    const producers = [...workers, main.producer, main.web]
    const opening = { config, hosts, version, log, signal, door, control: buffer, producers, relays, lists }
    const { replica, httpPort } = await openMember(opening)
    stops.push((purge) => replica.stop({ purge }))
    const store = new Store(replica.store)
    const [talkers, named] = [talkersBuffer(), new NamedPeers()]
    const shared = { talkers, store: replica.store, buffers: replica.store, control: buffer, hosts, version }

    // UDP workers answer from the table, and park what changes it.
    const xdp = options.xdp?.take() ?? null
    const udp = await startUdpWorkers({ ...shared, ...udpOptionsOf(config, sources, workers), useDgram, xdp })
    stops.push(() => udp.stop())

    // What it says of itself: counters, status, probes; and what is done once a second.
    const warnings = [
      ...[networkKey, health].flatMap((part) => part.warnings),
      ...udpWarnings(config, udp, options.xdp?.why),
      ...birthWarnings(config, sources, store),
    ]
    const saves = startSaves(config, replica, () => control.state === SERVING, log)
    stops.push(saves.stop)
    const report = startReport({
      ...{ config, version, store, control, replica, saves },
      ...{ udp: udp.counters, floods: udp.floods },
      controlApi: () => door.counts(),
      ...{ log, warnings, certificates: () => door.certificates() },
      drained: () => door.draining,
      listFaults: lists.faults,
    })
    stops.push(report.stop)

    // HTTP and WebSockets share the main thread: the same answers, and pages for people and probes.
    const limits = { ...httpLimitsOf(config), port: httpPort, udpPort: udp.ports.udp, ...main, log, tls }
    const http = await openHttp({ ...config, ...shared, ...report.pages, ...limits, named }, door, replica)
    report.countHttp(http, udp.ports.udp)
    const notices = startNotices({ ...config, keys: networkKey.watched, store, control, log })
    stops.push(notices.stop, () => http.stop())

    // All of the control API.
    const changes = changesOf(store, replica.propose, () => elsewhere(replica))
    const top = () => topOf([...udp.talkers, talkers], named, monotonicMs())
    const { snapshot, save } = replica
    const told = { status: report.status, ...report.pages, live: report.live, top, notices }
    door.open({ ...told, changes, members: replica, replica, snapshot, save })

    return {
      ports: { ...udp.ports, http: http.port, control: door.port, health: health.port },
      hosts: http.hosts,
      networkKey,
      warnings,
      serving: replica.serving,
      ...{ settings: () => store.settings, number: () => numberOf(replica) },
      asked: door.asked,
      removed: replica.removed,
      failed: Promise.race([replica.failed, udp.failed, http.failed, health.failed]),
      stop: ({ purge }) => stop(purge).then(ground.close),
      rest: async () => {
        const had = { ...(await replica.status()), udp: udp.ports.udp, http: http.port, hosts: http.hosts }
        await stop(false)
        return await rest(ground, options, had, () => run(options, ground))
      },
    }
  } catch (error) {
    await stop(false)
    if (again === null) await ground.close()
    throw error
  }
}
