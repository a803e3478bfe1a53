// A ticket in a simulated cluster: who leads issues it, some clients announce with it and know what they have
// sent, and the checkers add up what the history says. Refuses: to know the table's accounts
// (swarm/accounting.ts); here they are maps.

import type { Random } from '@skep/testing/random.ts'
import { EVENT_STARTED, EVENT_STOPPED } from '@skep/wire/udp-tracker.ts'
import { ticketText } from '../credentials/ticket.ts'
import type { Member } from '../replica/member.ts'
import { addEntry } from '../swarm/credential-entry.ts'
import {
  CREDENTIALS_FROM,
  credentialKeys,
  credentialNamed,
  TICKETS_OFF,
  ticketMode,
} from '../swarm/credentials.ts'
import { settingsEntry } from '../swarm/entry.ts'
import type { Store } from '../swarm/store.ts'
import type { Place } from './place.ts'

const NAME = 'crowd'
/** After that no member answers that has not heard of a setting, milliseconds. */
const HEARD_MS = 3000

export type Sums = { down: number; up: number }

/** The ticket, for all clients of a world. */
export class Tickets {
  /** False: there is none in this world. */
  on = false
  /** What clients were told to have been taken: the least that the ticket must have. */
  readonly told: Sums = { down: 0, up: 0 }
  private text: string | null = null
  /** Tickets were off when the cluster was born, and some may not have heard yet. */
  private raised = false
  private sinceMs = Number.POSITIVE_INFINITY

  /** What a member that leads does now and then. */
  turn({ store, canary, random }: Place, member: Pick<Member<unknown>, 'propose'>): void {
    if (!this.on || canary !== null || this.text !== null || store.level < CREDENTIALS_FROM) return
    if (ticketMode(store) === TICKETS_OFF) {
      this.raised = true
      void member.propose(settingsEntry({ tickets: 'optional' }))
      return
    }
    const ticket = credentialNamed(store, 'ticket', NAME)
    if (ticket === null) {
      const spare = random.bytes(64)
      void member.propose(addEntry({ kind: 'ticket', name: NAME, madeSeconds: 0, mark: 0, spare }))
      return
    }
    const { generation, ticketKey } = credentialKeys(store)
    this.text = ticketText({ ...ticket, key: ticketKey!, generation })
  }

  /** For a client that begins now; null: none. */
  at(nowMs: number): string | null {
    if (this.text === null) return null
    this.sinceMs = Math.min(this.sinceMs, nowMs)
    return this.raised && nowMs < this.sinceMs + HEARD_MS ? null : this.text
  }
}

/** What a client says of its bytes, and what it was told to have been heard. */
export class Purse {
  urlData = new Uint8Array(0)
  peerId: Uint8Array
  private readonly tickets: Tickets
  private readonly random: Random
  private said: Sums = { down: 0, up: 0 }
  private told: Sums = { down: 0, up: 0 }
  /** That it has begun was heard. */
  private begun = false

  constructor(tickets: Tickets, random: Random, peerId: Uint8Array) {
    this.tickets = tickets
    this.random = random
    this.peerId = peerId
  }

  /** For the next announce. Who has said `stopped` moves no bytes any more, whether that was heard or not. */
  say(event: number, nowMs: number): { downloaded: bigint; uploaded: bigint } {
    const { random, said } = this
    if (event === EVENT_STARTED) {
      const ticket = this.tickets.at(nowMs)
      this.begun = false
      this.said = { down: 0, up: 0 }
      this.told = { down: 0, up: 0 }
      if (ticket !== null) this.peerId = random.bytes(20)
      this.urlData = Buffer.from(ticket === null ? '' : `/announce?t=${ticket}`)
    } else if (this.begun && this.urlData.length > 0) {
      said.down += random.below(1000)
      said.up += random.below(1000)
    }
    if (event === EVENT_STOPPED) this.begun = false
    return { downloaded: BigInt(this.said.down), uploaded: BigInt(this.said.up) }
  }

  /** The last announce was answered. */
  heard(): void {
    const { said, told, tickets } = this
    this.begun = true
    tickets.told.down += said.down - told.down
    tickets.told.up += said.up - told.up
    this.told = { ...said }
  }
}

/** Of a committed change. `who`: the client in its torrent. */
export type Said = Sums & { readonly who: string; readonly started: boolean }

/** What the ticket has by the history: the slow twin of its account. */
export class Account {
  readonly sums: Sums = { down: 0, up: 0 }
  readonly peers = new Map<string, Sums>()

  change({ who, down, up, started }: Said, leave: boolean): void {
    const last = this.peers.get(who)
    if (last === undefined && leave) return
    const anew = started && (last === undefined || down < last.down || up < last.up)
    const from = anew ? { down: 0, up: 0 } : (last ?? { down, up })
    this.sums.down += Math.max(0, down - from.down)
    this.sums.up += Math.max(0, up - from.up)
    if (leave) this.peers.delete(who)
    else this.peers.set(who, { down: Math.max(down, from.down), up: Math.max(up, from.up) })
  }

  /** What a table says that is something else; null: nothing. */
  fault(store: Store): string | null {
    const ticket = credentialNamed(store, 'ticket', NAME)
    const { down, up } = this.sums
    const there = [ticket?.downloadedBytes ?? 0, ticket?.uploadedBytes ?? 0, ticket?.peers ?? 0]
    const wanted = [down, up, this.peers.size]
    if (there.every((n, i) => n === wanted[i])) return null
    return `the ticket has ${there.join(', ')} bytes down, up and peers; the history says ${wanted.join(', ')}`
  }
}
