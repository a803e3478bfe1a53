// WebSocket clients in a sharded cluster. The replica that holds a socket proxies its messages for another
// shard's torrents over one channel per client and shard. The replica at the other end treats that channel as
// a client of its own, so offers and answers need no further routing.
//
// A migration does not copy browser peers. The replica that holds the socket announces them again, at the new
// owner. It does the same if a channel is lost.

import { failureReply, scrapeReply, type WebRequest } from '@skep/wire/tracker/web-tracker.ts'
import { PresentedCredential } from '../../announce/auth/presented-credential.ts'
import type { ShardClient, SwarmCounts } from '../../shard/forward/client.ts'
import { type Channel, decodeJson, encodeJson } from '../../shard/transport/channels.ts'
import type { WebCounts } from './connection/counters.ts'
import {
  type Client,
  MAX_PEERS_PER_REPLICA,
  MAX_TORRENTS_PER_CLIENT,
  type WebPeer,
} from './connection/peer-registry.ts'
import { SHARD_UNAVAILABLE } from './failure-messages.ts'
import { NO_OFFERS, offersOf, WaitingOfferSizeBudget } from './offers.ts'

const SERVICE = 'websocket-client'
/** Maximum number of requests that wait for their slot to have an owner, and the share of one client. */
const MAX_PARKED_REQUESTS = 4096
const MAX_PARKED_PER_CLIENT = 256
/** Maximum number of peers that one check announces again. There are 20 checks per second. */
const MAX_REGISTRATIONS_PER_CHECK = 200
/** Delay before a client's peers are announced again after its channel was lost. */
const RECONNECT_DELAY_MS = 1000

type TorrentRequest = Exclude<WebRequest, { kind: 'scrape' }>
type Announce = Extract<WebRequest, { kind: 'announce' }>

/** The first message on a channel. */
type ClientDescription = { readonly v6: boolean; readonly words: number[]; readonly passkey: string | null }
/** A message toward the owning shard. `ageMs` is the time since the client's message arrived. */
type ProxiedRequest = { readonly request: TorrentRequest; readonly ageMs: number }
/**
 * A message back: text for the client, a request that was not served, or the key of a peer that has moved.
 */
type ProxiedResponse =
  | { readonly text: string }
  | { readonly moved: ProxiedRequest }
  | { readonly movedPeer: string }

/** A client's peer in another shard. `shard` is null while the peer waits to be announced again. */
type RemotePeer = { readonly announce: Announce; shard: number | null }

class ProxiedClient {
  readonly channelsByShard = new Map<number, Channel>()
  readonly peersByKey = new Map<string, RemotePeer>()
  parkedCount = 0
  registerAtMs = 0
}

/** A client whose socket is on a replica of another shard. */
class RemoteClient implements Client {
  isClosed = false
  readonly from: Client['from']
  readonly credential = new PresentedCredential()
  readonly announcedPeers = new Set<WebPeer>()
  readonly channel: Channel

  constructor(channel: Channel, { v6, words, passkey }: ClientDescription) {
    this.channel = channel
    this.from = { v6, words: Int32Array.from(words) }
    if (passkey !== null) this.credential.parsePasskeyText(passkey, 0, passkey.length)
  }

  send(text: string): boolean {
    return this.respond({ text })
  }

  respond(response: ProxiedResponse): boolean {
    this.channel.send(encodeJson(response))
    return !this.channel.isClosed
  }
}

export type ShardProxyOptions = {
  readonly shards: ShardClient
  readonly counts: WebCounts
  readonly requestTimeoutMs: number
  readonly now: () => number
  /** Passes a request to this replica's tracker, which calls `tryProxy` first. */
  readonly handleRequest: (client: Client, request: WebRequest, arrivedAtMs: number) => void
  readonly onClientClosed: (client: Client) => void
}

const keyOf = ({ infoHash, peerId }: TorrentRequest): string => infoHash + peerId

export class ShardProxy {
  private readonly options: ShardProxyOptions
  private readonly proxiedClients = new Map<Client, ProxiedClient>()
  private readonly remoteClients = new Set<RemoteClient>()
  /** The clients with peers that wait to be announced again. */
  private readonly unregisteredClients = new Set<Client>()
  private parkedRequests: { client: Client; request: TorrentRequest; arrivedAtMs: number }[] = []
  private readonly parkedOfferBudget = new WaitingOfferSizeBudget()
  private remotePeerCount = 0
  private readonly infoHashWords = new Int32Array(5)
  private readonly infoHashBytes = Buffer.from(this.infoHashWords.buffer)

  constructor(options: ShardProxyOptions) {
    this.options = options
    options.shards.channels.listen(SERVICE, (channel) => this.acceptRemoteClient(channel))
  }

  get isSharded(): boolean {
    return this.options.shards.queue.routes.isSharded
  }

  get routesVersion(): number {
    return this.options.shards.queue.routes.version
  }

  /** True if this shard serves the torrent. `key` begins with its 20-character info_hash. */
  serves(key: string): boolean {
    return !this.isSharded || this.options.shards.queue.servesTorrent(this.wordsOf(key), 0)
  }

  /** Takes a request unless this shard serves its torrent. Returns false if the caller must serve it. */
  tryProxy(client: Client, request: TorrentRequest, arrivedAtMs: number): boolean {
    if (!this.isSharded) return false
    if (!this.options.shards.queue.admitLocalAnnounce(this.wordsOf(request.infoHash), 0)) {
      this.proxy(client, request, arrivedAtMs)
      return true
    }
    if (request.kind === 'announce') this.forgetPeer(client, keyOf(request))
    return false
  }

  /**
   * Routes a request that this shard cannot serve now. A remote client's request goes back to its replica.
   */
  proxy(client: Client, request: TorrentRequest, arrivedAtMs: number): void {
    const { shards, counts, now } = this.options
    const proxied: ProxiedRequest = { request, ageMs: now() - arrivedAtMs }
    if (client instanceof RemoteClient) return void client.respond({ moved: proxied })
    const shard = shards.ownerOf(this.wordsOf(request.infoHash))
    if (request.kind === 'announce' && !this.rememberPeer(client, request, shard)) {
      counts.refusedPeerLimit++
      client.send(
        failureReply('too many WebTorrent peers on this replica or connection', 'announce', request.infoHash),
      )
    } else if (shard === shards.queue.routes.localShard) this.park(client, proxied)
    else {
      counts.forwarded++
      this.channelOf(client, shard).send(encodeJson(proxied))
    }
  }

  /** Has each connection of a local peer announce it again, because its torrent has left this shard. */
  handOverPeer({ infoHashAndPeerId: key, connections, announcedState }: WebPeer): void {
    const ids = { infoHash: key.slice(0, 20), peerId: key.slice(20) }
    for (const client of connections)
      if (client instanceof RemoteClient) client.respond({ movedPeer: key })
      else {
        this.rememberPeer(
          client,
          { kind: 'announce', ...ids, ...announcedState, event: 'none', offers: NO_OFFERS },
          null,
        )
        this.unregisteredClients.add(client)
      }
  }

  /** Responds to a scrape. Torrents of unavailable shards are left out. */
  async scrape(
    client: Client,
    infoHashes: readonly string[],
    credentialNumber: number,
    intervalSeconds: number,
  ): Promise<void> {
    const { shards, counts, now } = this.options
    const words = new Int32Array(infoHashes.length * 5)
    Buffer.from(words.buffer).write(infoHashes.join(''), 'latin1')
    counts.forwarded++
    const files = new Map<string, SwarmCounts>()
    const sender = { address: client.from, credentialNumber }
    for (const [i, swarm] of (await shards.scrape(words, infoHashes.length, sender, now())).entries())
      if (swarm !== null) files.set(infoHashes[i]!, swarm)
    counts[files.size === 0 ? 'forwardFailed' : 'responses']++
    client.send(
      files.size === 0 ? failureReply(SHARD_UNAVAILABLE, 'scrape', '') : scrapeReply(files, intervalSeconds),
    )
  }

  /** Retries the parked requests and announces moved peers again. Call several times per second. */
  runPeriodicChecks(nowMs: number): void {
    const { handleRequest, requestTimeoutMs } = this.options
    for (const { client, request, arrivedAtMs } of this.parkedRequests.splice(0)) {
      const state = this.proxiedClients.get(client)
      this.parkedOfferBudget.release(offersOf(request))
      if (state === undefined) continue
      state.parkedCount--
      const peer = state.peersByKey.get(keyOf(request))
      // The client has announced again since, and the newer announce decides whether the peer exists.
      if (request.kind === 'announce' && (request.event === 'stopped') === (peer !== undefined)) continue
      if (nowMs - arrivedAtMs <= requestTimeoutMs) handleRequest(client, request, arrivedAtMs)
      else this.rejectUnavailable(client, request)
    }
    this.registerMovedPeers(nowMs)
  }

  private registerMovedPeers(nowMs: number): void {
    let budget = MAX_REGISTRATIONS_PER_CHECK
    for (const client of [...this.unregisteredClients]) {
      const state = this.proxiedClients.get(client)
      if (state !== undefined && nowMs < state.registerAtMs) continue
      for (const { announce, shard } of [...(state?.peersByKey.values() ?? [])]) {
        if (shard !== null) continue
        if (budget-- === 0) return
        this.options.handleRequest(client, announce, nowMs)
      }
      if (state === undefined || nowMs >= state.registerAtMs) this.unregisteredClients.delete(client)
    }
  }

  onClientClosed(client: Client): void {
    const state = this.proxiedClients.get(client)
    if (state === undefined) return
    this.proxiedClients.delete(client)
    this.remotePeerCount -= state.peersByKey.size
    for (const channel of state.channelsByShard.values()) channel.close()
  }

  /** Disconnects the clients of other replicas, which then announce their peers at another replica. */
  closeRemoteClients(reason: string): void {
    for (const client of this.remoteClients) {
      client.channel.close(reason)
      this.onRemoteClientClosed(client)
    }
  }

  private acceptRemoteClient(channel: Channel): void {
    let client: RemoteClient | null = null
    channel.receive({
      onMessage: (message) => {
        if (client === null) {
          client = new RemoteClient(channel, decodeJson(message))
          this.remoteClients.add(client)
          return
        }
        const { request, ageMs } = decodeJson<ProxiedRequest>(message)
        this.options.handleRequest(client, request, this.options.now() - ageMs)
      },
      onClose: () => client !== null && this.onRemoteClientClosed(client),
    })
  }

  private onRemoteClientClosed(client: RemoteClient): void {
    client.isClosed = true
    this.remoteClients.delete(client)
    this.options.onClientClosed(client)
  }

  private channelOf(client: Client, shard: number): Channel {
    const state = this.stateOf(client)
    const existing = state.channelsByShard.get(shard)
    if (existing !== undefined) return existing
    const channel = this.options.shards.channels.open(shard, SERVICE)
    const { from, passkey = null } = client
    state.channelsByShard.set(shard, channel)
    channel.send(encodeJson({ v6: from.v6, words: [...from.words], passkey } satisfies ClientDescription))
    channel.receive({
      onMessage: (message) => this.receiveResponse(client, shard, decodeJson(message)),
      onClose: () => {
        state.channelsByShard.delete(shard)
        state.registerAtMs = this.options.now() + RECONNECT_DELAY_MS
        for (const key of state.peersByKey.keys()) this.markPeerMoved(client, key, shard)
      },
    })
    return channel
  }

  private receiveResponse(client: Client, shard: number, response: ProxiedResponse): void {
    if ('text' in response) client.send(response.text)
    else if ('moved' in response) this.park(client, response.moved)
    else this.markPeerMoved(client, response.movedPeer, shard)
  }

  private markPeerMoved(client: Client, key: string, from: number): void {
    const peer = this.proxiedClients.get(client)?.peersByKey.get(key)
    if (peer?.shard !== from) return
    peer.shard = null
    this.unregisteredClients.add(client)
  }

  private park(client: Client, { request, ageMs }: ProxiedRequest): void {
    const state = this.stateOf(client)
    const hasRoom =
      this.parkedRequests.length < MAX_PARKED_REQUESTS && state.parkedCount < MAX_PARKED_PER_CLIENT
    if (!hasRoom || !this.parkedOfferBudget.tryReserve(offersOf(request)))
      return void this.rejectUnavailable(client, request)
    state.parkedCount++
    this.parkedRequests.push({ client, request, arrivedAtMs: this.options.now() - ageMs })
  }

  /** Sends a failure response. A peer stays remembered, and is announced again later. */
  private rejectUnavailable(client: Client, request: TorrentRequest): void {
    const state = this.stateOf(client)
    const shard = state.peersByKey.get(keyOf(request))?.shard ?? null
    this.options.counts.forwardFailed++
    client.send(failureReply(SHARD_UNAVAILABLE, 'announce', request.infoHash))
    if (shard === null || request.kind !== 'announce') return
    state.registerAtMs = this.options.now() + RECONNECT_DELAY_MS
    this.markPeerMoved(client, keyOf(request), shard)
  }

  /** Records the peer's latest state. Returns false if a limit on peers is reached. */
  private rememberPeer(client: Client, announce: Announce, shard: number | null): boolean {
    const { peersByKey } = this.stateOf(client)
    this.forgetPeer(client, keyOf(announce))
    if (announce.event === 'stopped') return true
    const isFull = peersByKey.size + client.announcedPeers.size >= MAX_TORRENTS_PER_CLIENT
    if (isFull || this.remotePeerCount >= MAX_PEERS_PER_REPLICA) return false
    peersByKey.set(keyOf(announce), { announce: { ...announce, event: 'none', offers: NO_OFFERS }, shard })
    client.hasRemotePeers = true
    this.remotePeerCount++
    return true
  }

  private forgetPeer(client: Client, key: string): void {
    const peersByKey = this.proxiedClients.get(client)?.peersByKey
    if (peersByKey?.delete(key) !== true) return
    client.hasRemotePeers = peersByKey.size > 0
    this.remotePeerCount--
  }

  private stateOf(client: Client): ProxiedClient {
    let state = this.proxiedClients.get(client)
    if (state === undefined) {
      state = new ProxiedClient()
      this.proxiedClients.set(client, state)
    }
    return state
  }

  private wordsOf(key: string): Int32Array {
    this.infoHashBytes.write(key, 0, 20, 'latin1')
    return this.infoHashWords
  }
}
