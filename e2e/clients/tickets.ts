// A private tracker with clients that nobody changed: three replicas that ask for tickets, and each client is
// refused without one, and seeds and downloads with its own. A client that puts the URL's path into its UDP
// announces (BEP 41) seeds by UDP, the others by HTTP. Then a ticket leaks and is revoked; how long until
// every replica refuses it is printed.

import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { percentEncode, strictAnnounceReply, strictScrapeReply } from '@skep/wire/http-tracker.ts'
import { serving } from '../cluster-life.ts'
import { type Replica, Replicas } from '../cluster-replicas.ts'
import type { Host } from '../network.ts'
import { logTail, type Program, until } from '../processes.ts'
import { type Content, makeContent, writeTorrent } from '../torrent.ts'
import { Crew } from './crew.ts'
import { announcePath } from './knock.ts'
import { isThere } from './pairs.ts'
import type { Client } from './programs.ts'

const REPLICAS = 3
const BYTES = 1 << 20
const UDP_PORT = 6969
const HTTP_PORT = 8168
const BIRTH_MS = 120_000
const CLIENT_MS = 180_000
const REVOKED_MS = 10_000
/** What is seen of a swarm is seen with this ticket. */
const WATCHER = 'watcher'
/** They send URL data; UDP announces of the others have no place for a ticket. */
const BEP_41 = ['qbittorrent', 'libtorrent']

const NAMES = ['passkeys, clients', 'passkeys, revoked'] as const
type Outcome = { readonly name: string; readonly failure: string | undefined }

export const wantsPasskeys = (only: string | undefined): boolean =>
  NAMES.some((name) => name.includes(only ?? ''))
export const passkeyHosts = (clients: number): number => REPLICAS + 2 * clients

export type PasskeyOptions = {
  readonly clients: readonly Client[]
  readonly hosts: readonly Host[]
  readonly folder: string
  readonly say: (line: string) => void
}

export async function playPasskeys(options: PasskeyOptions): Promise<Outcome[]> {
  const { hosts, folder, say } = options
  mkdirSync(folder)
  const replicas = new Replicas(folder, hosts.slice(0, REPLICAS), false, ['--passkeys', 'required'])
  const world = new World(options, replicas)
  const outcomes: Outcome[] = []
  try {
    replicas.begin(REPLICAS)
    await until('the cluster serves', BIRTH_MS, async () => (await serving(replicas)) || undefined)
    for (const [name, play] of [
      [NAMES[0], () => world.clients()],
      [NAMES[1], () => world.revoked()],
    ] as const) {
      const failure = await play().then(
        (told) => void say(`ok      ${name}: ${told}`),
        (error: Error) => error.message,
      )
      outcomes.push({ name, failure })
    }
  } catch (error) {
    outcomes.push({ name: 'passkeys, begin', failure: (error as Error).message })
  } finally {
    await world.crew.end()
    await replicas.end()
  }
  return outcomes
}

type Swarm = {
  readonly number: number
  readonly seeder: Client
  readonly leecher: Client
  readonly content: Content
  readonly from: string
  /** The seeder's host, and the other one's. */
  readonly places: readonly [Host, Host]
}

class World {
  private readonly options: PasskeyOptions
  private readonly replicas: Replicas
  readonly crew = new Crew()
  private readonly passkeys = new Map<string, string>()

  constructor(options: PasskeyOptions, replicas: Replicas) {
    this.options = options
    this.replicas = replicas
  }

  /** The text of somebody's ticket. */
  private async passkeyOf(name: string): Promise<string> {
    const known = this.passkeys.get(name)
    if (known !== undefined) return known
    const leader = await until('a leader', BIRTH_MS, () => this.replicas.leader())
    const { text } = await this.replicas.control<{ text: string }>(leader, 'AddPasskey', { name })
    // The replica that the clients ask may hear of it a moment after the leader.
    const url = `http://${this.address}:${HTTP_PORT}/t/${text}/scrape?info_hash=${'x'.repeat(20)}`
    await until(`${name}'s passkey is known`, REVOKED_MS, async () =>
      (await (await fetch(url)).text()).includes('failure') ? undefined : true,
    )
    this.passkeys.set(name, text)
    return text
  }

  /** Each is refused without a ticket; then it seeds with its own, and the next one downloads. */
  async clients(): Promise<string> {
    const { clients, hosts, folder } = this.options
    const swarms: Swarm[] = []
    for (const [i, seeder] of clients.entries()) {
      const from = join(folder, `from-${seeder.name}`)
      mkdirSync(from)
      const content = await makeContent(join(from, `t${i}.bin`), `t${i}.bin`, BYTES, 7000 + i)
      const places = hosts.slice(REPLICAS + 2 * i, REPLICAS + 2 * i + 2) as [Host, Host]
      swarms.push({ number: i, seeder, leecher: clients[(i + 1) % clients.length]!, content, from, places })
    }
    // One after the other: the tracker counts refusals, and not whose.
    for (const swarm of swarms) await this.refused(swarm)
    const told = await Promise.all(swarms.map((swarm) => this.served(swarm)))
    return `refused without a passkey, served with one: ${told.join(', ')}`
  }

  private torrent({ number, content }: Swarm, name: string, url: string): string {
    const path = join(this.options.folder, `${number}-${name}.torrent`)
    writeTorrent(path, content, [url])
    return path
  }

  private async refused(swarm: Swarm): Promise<void> {
    const { seeder, places, from, content } = swarm
    const before = await this.refusals()
    const torrent = this.torrent(swarm, 'without', `${this.urlOf(seeder)}/announce`)
    const program = this.crew.start(seeder, places[0], torrent, from, true)
    await this.until(`${seeder.name} is refused without a passkey`, program, async () =>
      (await this.refusals()) > before ? true : undefined,
    )
    const peers = await this.peers(content)
    await program.stop()
    if (peers !== 0) throw new Error(`${seeder.name} is in the swarm without a passkey`)
  }

  private async served(swarm: Swarm): Promise<string> {
    const { seeder, leecher, places, from, content } = swarm
    const own = await this.passkeyOf(seeder.name)
    const byUdp = BEP_41.includes(seeder.name)
    const url = byUdp ? `/announce?t=${own}` : `/t/${own}/announce`
    const first = this.torrent(swarm, 'seeder', `${this.urlOf(seeder)}${url}`)
    const program = this.crew.start(seeder, places[0], first, from, true)
    await this.until(`${seeder.name} seeds with its passkey`, program, async () =>
      (await this.peers(content)) === 1 ? true : undefined,
    )
    const to = join(this.options.folder, `to-${leecher.name}`)
    mkdirSync(to)
    const theirs = `http://${this.address}:${HTTP_PORT}/t/${await this.passkeyOf(leecher.name)}/announce`
    const second = this.crew.start(leecher, places[1], this.torrent(swarm, 'leecher', theirs), to, false)
    await this.until(`${leecher.name} downloads from ${seeder.name}`, second, () =>
      isThere(join(to, content.name), content),
    )
    return `${seeder.name} by ${byUdp ? 'UDP' : 'HTTP'}`
  }

  /** All of them announce to the first replica. */
  private get address(): string {
    return this.replicas.all[0]!.seat.address
  }

  private urlOf({ name }: Client): string {
    return BEP_41.includes(name) ? `udp://${this.address}:${UDP_PORT}` : `http://${this.address}:${HTTP_PORT}`
  }

  private async until(what: string, program: Program, look: () => Promise<true | undefined>): Promise<void> {
    await until(what, CLIENT_MS, look).catch((error: Error) => {
      throw new Error(`${error.message}\n--- ${program.log}\n${logTail(program.log)}`)
    })
  }

  /** Announces and scrapes that the first replica has refused for want of a ticket. */
  private async refusals(): Promise<number> {
    const answer = await fetch(`http://${this.address}:${HTTP_PORT}/stats`)
    const { udp, http } = (await answer.json()) as Record<'udp' | 'http', { refusedPasskey: number }>
    return udp.refusedPasskey + http.refusedPasskey
  }

  /** Of a swarm, as somebody with a ticket sees it. */
  private async peers({ infoHash }: Content): Promise<number> {
    const path = `/t/${await this.passkeyOf(WATCHER)}/scrape?info_hash=${percentEncode(infoHash)}`
    const answer = await fetch(`http://${this.address}:${HTTP_PORT}${path}`)
    const reply = strictScrapeReply(new Uint8Array(await answer.arrayBuffer()))
    if (reply.kind !== 'scrape') throw new Error(`the watcher's scrape: ${JSON.stringify(reply)}`)
    const counts = reply.files.get(Buffer.from(infoHash).toString('hex'))
    return counts === undefined ? 0 : counts.complete + counts.incomplete
  }

  /** Somebody else has got hold of a ticket: how long may it be used once it is revoked? */
  async revoked(): Promise<string> {
    const passkey = await this.passkeyOf('leaked')
    const ask = async ({ seat }: Replica): Promise<string> => {
      const url = `http://${seat.address}:${HTTP_PORT}/t/${passkey}${announcePath('leaked-leaked-leaked', 'numwant=0')}`
      const reply = strictAnnounceReply(new Uint8Array(await (await fetch(url)).arrayBuffer()))
      return reply.kind === 'failure' ? reply.reason : ''
    }
    for (const replica of this.replicas.all)
      await until(`${replica.name} takes the passkey`, REVOKED_MS, async () =>
        (await ask(replica)) === '' ? true : undefined,
      )
    const leader = await until('a leader', BIRTH_MS, () => this.replicas.leader())
    const begun = performance.now()
    const committed = this.replicas.control(leader, 'RevokePasskey', { name: 'leaked' })
    const took = await Promise.all(
      this.replicas.all.map(async (replica) => {
        while ((await ask(replica)) === '')
          if (performance.now() - begun > REVOKED_MS)
            throw new Error(`${replica.name} takes a revoked passkey`)
        return `${replica.name} ${(performance.now() - begun).toFixed(0)} ms`
      }),
    )
    await committed
    return `refused by every replica: ${took.join(', ')}`
  }
}
