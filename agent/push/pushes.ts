// Browsers that want notifications of this agent, and what they are sent. The key by which push services know
// the agent is made at the first question for it and lies beside them in a file for the agent's user alone.
// Refuses: more browsers than a limit, to hold more than some messages for a push service that is down, and
// to go on telling a device that was revoked.

import { createHash } from 'node:crypto'
import {
  newPushKeys,
  type Pushed,
  type PushKeys,
  type PushOptions,
  type PushPlace,
  push,
} from '@skep/cli/push.ts'
import type { Notice } from '@skep/wire/notice.ts'
import type { Pushing } from '../control/agent.ts'
import { Refusal } from '../control/refusal.ts'

const BROWSERS_MOST = 200
/** That wait for another try. */
const WAITING_MOST = 200
/** Where a push service is not to be had, it is asked again after so long each time, milliseconds. */
const AGAIN_MS = [10_000, 60_000, 600_000] as const

export type KeptBrowser = PushPlace & {
  /** By whose token it came; null: the agent's own user's. */
  readonly device: string | null
}

export type KeptPushes = { readonly keys: PushKeys; readonly browsers: readonly KeptBrowser[] }

export type PushesOptions = Omit<PushOptions, 'keys'> & {
  /** Null: nobody has asked yet. */
  readonly known: KeptPushes | null
  /** Resolves once it is on disk; rejects with `Refusal`. */
  readonly save: (kept: KeptPushes) => Promise<void>
  /** What the agent is called, for who has several. */
  readonly from: string | null
  readonly note: (text: string) => void
}

export class Pushes implements Pushing {
  private readonly o: PushesOptions
  private keys: PushKeys | null
  private browsers: readonly KeptBrowser[]
  private readonly waiting = new Set<NodeJS.Timeout>()

  constructor(options: PushesOptions) {
    this.o = options
    this.keys = options.known?.keys ?? null
    this.browsers = options.known?.browsers ?? []
  }

  async key(): Promise<string> {
    if (this.keys === null) {
      this.keys = newPushKeys()
      await this.save()
    }
    return this.keys.publicKey
  }

  async begin(place: PushPlace, device: string | null): Promise<void> {
    // A device has one browser: what it said before is of no use any more.
    const others = this.browsers.filter(
      (known) => known.endpoint !== place.endpoint && (device === null || known.device !== device),
    )
    if (others.length >= BROWSERS_MOST)
      throw new Refusal(
        'busy',
        `${BROWSERS_MOST} browsers are subscribed, which is the limit; disable notifications on one first`,
      )
    this.browsers = [...others, { ...place, device }]
    await this.key()
    await this.save()
  }

  async end(endpoint: string): Promise<void> {
    await this.keep((known) => known.endpoint !== endpoint)
  }

  /** Its token opens nothing any more, and it hears no more. Never rejects. */
  revoked(device: string): void {
    void this.keep((known) => known.device !== device).catch(() => {})
  }

  async test(endpoint: string): Promise<void> {
    const browser = this.browsers.find((known) => known.endpoint === endpoint)
    if (browser === undefined) throw new Refusal('unknown', 'this browser is not subscribed to notifications')
    const pushed = await this.send(browser, { kind: 'test' })
    if (pushed.kind === 'gone')
      throw new Refusal('impossible', 'the push subscription of this browser has expired')
    if (pushed.kind !== 'sent') throw new Refusal('impossible', pushed.reason)
  }

  /** All of them; those that cannot be reached some times more. */
  tell(notice: Notice): void {
    for (const browser of this.browsers) void this.insist(browser, notice, 0)
  }

  stop(): void {
    for (const timer of this.waiting) clearTimeout(timer)
  }

  private async insist(browser: KeptBrowser, notice: Notice, tries: number): Promise<void> {
    const pushed = await this.send(browser, notice)
    if (pushed.kind === 'failed') this.o.note(pushed.reason)
    if (pushed.kind !== 'later') return
    const afterMs = AGAIN_MS[tries]
    if (afterMs === undefined || this.waiting.size >= WAITING_MOST) return this.o.note(pushed.reason)
    const timer = setTimeout(() => {
      this.waiting.delete(timer)
      if (this.browsers.includes(browser)) void this.insist(browser, notice, tries + 1)
    }, afterMs)
    timer.unref()
    this.waiting.add(timer)
  }

  private async send(browser: KeptBrowser, notice: Notice): Promise<Pushed> {
    const { from } = this.o
    const text = JSON.stringify(from === null ? notice : { ...notice, from })
    const pushed = await push(browser, text, topicOf(notice), { ...this.o, keys: this.keys! })
    if (pushed.kind === 'gone') await this.end(browser.endpoint).catch(() => {})
    return pushed
  }

  private async keep(which: (known: KeptBrowser) => boolean): Promise<void> {
    const left = this.browsers.filter(which)
    if (left.length === this.browsers.length) return
    this.browsers = left
    await this.save()
  }

  private save(): Promise<void> {
    return this.o.save({ keys: this.keys!, browsers: this.browsers })
  }
}

/** A torrent's later news replace those that did not arrive yet; push services learn nothing of it. */
const topicOf = (notice: Notice): string =>
  createHash('sha256')
    .update('infoHash' in notice ? notice.infoHash : notice.kind)
    .digest('base64url')
    .slice(0, 32)
