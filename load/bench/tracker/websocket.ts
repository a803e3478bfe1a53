// A load driver for WebTorrent announces. Each connection is one browser that is in all of a few swarms.

import { once } from 'node:events'
import { WebSocket } from 'ws'
import { CONNECTION_COUNT, iterateScattered } from './http-load.ts'

const BROWSER_COUNT = 512
const TORRENT_COUNT = 20
/** About the size of a browser's offer for a data channel, with a few candidates. */
export const SDP = `v=0\r\n${'a=candidate:1 1 udp 2122260223 192.0.2.1 50000 typ host generation 0\r\n'.repeat(8)}`
const RESPONSE_TIMEOUT_MS = 60_000

export type AnnounceTotals = { announceCount: number; forwardedOfferCount: number }

type Browser = { readonly socket: WebSocket; readonly peerId: string; readonly waiting: (() => void)[] }

/** Returns an ID of 20 characters. */
export function idOf(prefix: string, n: number): string {
  return prefix + String(n).padStart(20 - prefix.length, '0')
}

export class Browsers {
  private readonly browsers: Browser[] = []
  private readonly totals: AnnounceTotals = { announceCount: 0, forwardedOfferCount: 0 }
  private readonly failure = Promise.withResolvers<never>()
  private offerCount = 0

  /** Connects the browsers, each from its own address, and joins the swarms. */
  async connect(port: number): Promise<void> {
    this.failure.promise.catch(() => {})
    for (let n = 0; n < BROWSER_COUNT; n++) {
      const localAddress = `127.1.${n >> 7}.${1 + (n & 127)}`
      const socket = new WebSocket(`ws://127.0.0.1:${port}/announce`, {
        localAddress,
        perMessageDeflate: false,
      })
      const browser: Browser = { socket, peerId: idOf('-WW0300-', n), waiting: [] }
      this.browsers.push(browser)
      socket.on('message', (data: Buffer) => this.onMessage(browser, data))
      socket.on('error', this.failure.reject)
      socket.on('close', (code) => this.failure.reject(new Error(`a WebSocket was closed with code ${code}`)))
      await once(socket, 'open')
    }
    let joined = 0
    await this.announceAll(
      () => (joined < BROWSER_COUNT * TORRENT_COUNT ? joined++ : null),
      0,
      RESPONSE_TIMEOUT_MS,
    )
  }

  /** Repeats announces with `offers` offers each. Rejects after a failure response or a lost connection. */
  announceFor(seconds: number, offers: number): Promise<AnnounceTotals> {
    const peers = Array.from({ length: BROWSER_COUNT * TORRENT_COUNT }, (_, n) => n)
    return this.announceAll(iterateScattered(peers, seconds), offers, seconds * 1000 + RESPONSE_TIMEOUT_MS)
  }

  close(): void {
    for (const { socket } of this.browsers) socket.terminate()
  }

  private onMessage(browser: Browser, data: Buffer): void {
    if (data.includes('"offer_id"')) this.totals.forwardedOfferCount++
    else if (data.includes('"interval"')) {
      this.totals.announceCount++
      browser.waiting.shift()?.()
    } else this.failure.reject(new Error(`unexpected message: ${data}`))
  }

  /** Announces the peers that `next` returns, with `CONNECTION_COUNT` announces in flight. */
  private async announceAll(
    next: () => number | null,
    offers: number,
    timeoutMs: number,
  ): Promise<AnnounceTotals> {
    Object.assign(this.totals, { announceCount: 0, forwardedOfferCount: 0 })
    const sdp = JSON.stringify(SDP)
    const offer = () => `{"offer":{"type":"offer","sdp":${sdp}},"offer_id":"${idOf('', this.offerCount++)}"}`
    const announceInTurn = async (): Promise<void> => {
      for (let peer = next(); peer !== null; peer = next()) {
        const { socket, peerId, waiting } = this.browsers[peer % BROWSER_COUNT]!
        socket.send(
          `{"action":"announce","info_hash":"${idOf('torrent', Math.floor(peer / BROWSER_COUNT))}","peer_id":"${peerId}",` +
            `"uploaded":0,"downloaded":0,"left":50,"numwant":${offers},"offers":[${Array.from({ length: offers }, offer)}]}`,
        )
        await new Promise<void>((done) => waiting.push(done))
      }
    }
    const timer = setTimeout(() => this.failure.reject(new Error('an announce got no response')), timeoutMs)
    const finished = Promise.all(Array.from({ length: CONNECTION_COUNT }, announceInTurn))
    await Promise.race([finished, this.failure.promise]).finally(() => clearTimeout(timer))
    return { ...this.totals }
  }
}
