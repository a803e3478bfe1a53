// Registry of the WebSocket peers connected to this replica, by torrent and peer_id. Every member of a swarm
// knows the others' peer IDs, so it must resist impersonation. The first connection of a peer is never
// evicted, the one that announced last receives offers, and all of them receive answers.

import type { PresentedCredential } from '../../auth/presented-credential.ts'

/** Maximum number of peers per replica. Each takes about 300 bytes. */
const MAX_BROWSERS = 262_144
/** Maximum number of torrents per connection. */
const MAX_TORRENTS_PER_CLIENT = 1024
/** Maximum number of connections per peer. */
const MAX_CLIENTS_PER_BROWSER = 4
/** Maximum number of recent signaling partners remembered per peer. */
const MAX_RECENT_PARTNERS = 32
/** How long a signaling partner is remembered, in milliseconds. Clients abandon an offer after 50 s. */
const PARTNER_TTL_MS = 50_000

/** A client address as words in network order. IPv4 uses one word. */
export type Origin = { readonly v6: boolean; readonly words: Int32Array }

/** One WebSocket connection. */
export interface Client {
  readonly from: Origin
  readonly gone: boolean
  /** The passkey from the connection's URL, if any. */
  readonly shown: PresentedCredential
  readonly browsers: Set<Browser>
  /** Sends a message. Returns false if it was dropped because the client is not reading. */
  send(text: string): boolean
}

/** The state from a peer's most recent announce. */
export type AnnouncedState = {
  readonly seeder: boolean
  readonly downloadedBytes: number
  readonly uploadedBytes: number
}

export type Browser = {
  /** The info_hash followed by the peer_id: 40 characters. */
  readonly key: string
  /** The peer's connections, oldest first. */
  clients: Client[]
  /** The connection that announced last. */
  speaker: Client
  said: AnnouncedState
  /** The peer_ids from which it recently received an offer or answer, newest last. */
  heard: { readonly from: string; readonly atMs: number }[]
}

/** Records that the peer received an offer or answer from `from`. */
export function noteSignalFrom(browser: Browser, from: string, nowMs: number): void {
  browser.heard = browser.heard
    .slice(1 - MAX_RECENT_PARTNERS)
    .filter(({ atMs }) => nowMs - atMs < PARTNER_TTL_MS)
  browser.heard.push({ from, atMs: nowMs })
}

/**
 * True if the peer recently received signaling from `from`, so the two are about to connect. If offers
 * crossed, each client would discard a different connection as a duplicate and both would be lost.
 */
export const hasRecentSignalFrom = (browser: Browser, from: string, nowMs: number): boolean =>
  browser.heard.some((one) => one.from === from && nowMs - one.atMs < PARTNER_TTL_MS)

export class BrowserRegistry {
  private readonly all = new Map<string, Browser>()
  private round: Iterator<Browser> = this.all.values()

  get size(): number {
    return this.all.size
  }

  get(key: string): Browser | undefined {
    return this.all.get(key)
  }

  /** Registers or updates a peer for a connection. Returns false if a limit is reached. */
  enter(key: string, client: Client, { seeder, downloadedBytes, uploadedBytes }: AnnouncedState): boolean {
    const said = { seeder, downloadedBytes, uploadedBytes }
    let browser = this.all.get(key)
    if (browser?.speaker === client) {
      browser.said = said
      return true
    }
    if (client.browsers.size >= MAX_TORRENTS_PER_CLIENT) return false
    if (browser === undefined) {
      if (this.all.size >= MAX_BROWSERS) return false
      browser = { key, clients: [], speaker: client, said, heard: [] }
      this.all.set(key, browser)
    }
    browser.said = said
    browser.speaker = client
    if (client.browsers.has(browser)) return true
    browser.clients.push(client)
    client.browsers.add(browser)
    if (browser.clients.length > MAX_CLIENTS_PER_BROWSER)
      browser.clients.splice(1, 1)[0]!.browsers.delete(browser)
    return true
  }

  /**
   * Removes a connection from a peer. Returns true if it was the last one, in which case the peer is removed.
   */
  leave(browser: Browser, client: Client): boolean {
    client.browsers.delete(browser)
    browser.clients = browser.clients.filter((each) => each !== client)
    const last = browser.clients.at(-1)
    if (last !== undefined) {
      if (browser.speaker === client) browser.speaker = last
      return false
    }
    return this.all.delete(browser.key)
  }

  /** Removes a peer with all its connections, for example when its torrent is denied. */
  drop(browser: Browser): void {
    for (const client of browser.clients) client.browsers.delete(browser)
    this.all.delete(browser.key)
  }

  /** Yields the next `count` peers in round-robin order, or fewer at the end of a round. */
  *next(count: number): Generator<Browser> {
    for (let i = 0; i < count; i++) {
      const { value, done } = this.round.next()
      if (done === true) {
        this.round = this.all.values()
        return
      }
      yield value
    }
  }
}
