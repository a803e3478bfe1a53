// Sends Web Push notifications to browsers when a swarm they subscribed to loses its last seeder. All
// replicas store the subscriptions and only the leader sends, so they share a key derived from the network
// key. Subscriptions are limited, and push services on private networks are rejected.

import { createECDH, createHash, hkdfSync } from 'node:crypto'
import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type PushKeys, type PushOptions, type PushSubscriptionInfo, push } from '@skep/cli/push.ts'
import type { Notice } from '@skep/wire/agent/notification.ts'
import { DYING_MS, Dying } from './dying.ts'

const MAX_BROWSERS = 500
const MAX_SWARMS_PER_BROWSER = 1000
/** Limit across all browsers, because the file is rewritten on every change. */
const MAX_TOTAL_SWARMS = 20_000
const MAX_NAME_LENGTH = 200

type Subscription = PushSubscriptionInfo & {
  /** Swarm names by hexadecimal info hash. */
  readonly swarms: Readonly<Record<string, string>>
}

export type NoticesOptions = {
  readonly dataDir: string
  /** Returns the active network key. */
  readonly networkKey: () => string
  /** Returns a swarm's number of seeders. */
  readonly seeders: (infoHash: string) => number
  /** True only if this replica is certain to be the leader. */
  readonly leads: () => boolean
  readonly note: (reason: string) => void
  /** Contact URI for push service operators: `mailto:` or `https:`. */
  readonly contact: string
  /** Returns why an address must not be contacted. */
  readonly refusal: PushOptions['refusal']
}

export class Notices {
  private readonly o: NoticesOptions
  private readonly path: string
  private readonly dying = new Dying()
  private browsers: readonly Subscription[]

  constructor(options: NoticesOptions) {
    this.o = options
    this.path = join(options.dataDir, 'push.json')
    this.browsers = readBrowsers(this.path)
  }

  get keys(): PushKeys {
    const ecdh = createECDH('prime256v1')
    ecdh.setPrivateKey(Buffer.from(hkdfSync('sha256', this.o.networkKey(), '', 'skep web push v1', 32)))
    return { publicKey: ecdh.getPublicKey('base64url'), privateKey: ecdh.getPrivateKey('base64url') }
  }

  /**
   * Replaces a browser's subscription. An empty `swarms` unsubscribes it. Throws an error with a user-facing
   * message.
   */
  tell(
    target: PushSubscriptionInfo,
    swarms: readonly { readonly infoHash: string; readonly name: string }[],
  ): void {
    if (URL.parse(target.endpoint)?.protocol !== 'https:') throw new Error('endpoint is no URL of https://')
    if (swarms.length > MAX_SWARMS_PER_BROWSER)
      throw new Error(`a browser may name ${MAX_SWARMS_PER_BROWSER} swarms`)
    const others = this.browsers.filter(({ endpoint }) => endpoint !== target.endpoint)
    if (others.length >= MAX_BROWSERS) throw new Error(`${MAX_BROWSERS} browsers are told already`)
    const known = others.reduce((sum, browser) => sum + Object.keys(browser.swarms).length, 0)
    if (known + swarms.length > MAX_TOTAL_SWARMS) throw new Error('too many swarms are watched here already')
    const named = swarms.map(({ infoHash, name }) => [infoHash, name.slice(0, MAX_NAME_LENGTH)] as const)
    this.save(named.length === 0 ? others : [...others, { ...target, swarms: Object.fromEntries(named) }])
  }

  /**
   * Checks the subscribed swarms and sends notifications for lost ones. Resolves once all push services have
   * responded.
   */
  async look(nowMs: number): Promise<void> {
    const hashes = new Set(this.browsers.flatMap(({ swarms }) => Object.keys(swarms)))
    const counts = new Map([...hashes].map((infoHash) => [infoHash, this.o.seeders(infoHash)]))
    const lost = this.dying.look(counts, nowMs)
    if (lost.length === 0 || !this.o.leads()) return
    const sends = this.browsers.flatMap((browser) =>
      lost
        .filter((infoHash) => browser.swarms[infoHash] !== undefined)
        .map((infoHash) => this.send(browser, infoHash)),
    )
    await Promise.all(sends)
  }

  private async send(browser: Subscription, infoHash: string): Promise<void> {
    const name = browser.swarms[infoHash]!
    const notification: Notice = { kind: 'dying', infoHash, name, minutes: DYING_MS / 60_000 }
    const topic = createHash('sha256').update(infoHash).digest('base64url').slice(0, 32)
    const { contact, refusal } = this.o
    const pushed = await push(browser, JSON.stringify(notification), topic, {
      ...{ keys: this.keys, contact, refusal },
    })
    if (pushed.kind === 'gone')
      this.save(this.browsers.filter(({ endpoint }) => endpoint !== browser.endpoint))
    else if (pushed.kind !== 'sent') this.o.note(pushed.reason)
  }

  /** Saves the subscriptions with mode 0600, because anyone who knows an endpoint can send to it. */
  private save(browsers: readonly Subscription[]): void {
    this.browsers = browsers
    writeFileSync(`${this.path}.part`, JSON.stringify(browsers), { mode: 0o600 })
    renameSync(`${this.path}.part`, this.path)
  }
}

/**
 * Loads the subscriptions. A missing or corrupt file is harmless, since browsers resubscribe when the web UI
 * opens.
 */
function readBrowsers(path: string): readonly Subscription[] {
  try {
    const found: unknown = JSON.parse(readFileSync(path, 'utf8'))
    return Array.isArray(found) ? (found as Subscription[]) : []
  } catch {
    return []
  }
}
