// Collects the offers and answers for peers on other replicas, and sends those for each member as one body.
// A body is UTF-8 text with two lines per signal: a JSON array with its fields, and the message for the
// browser. JSON has no line breaks of its own.

import { text } from '@skep/wire/json.ts'
import * as v from 'valibot'

/** A body is sent at once when it has this many characters. */
const FULL_BODY_LENGTH = 32 * 1024

/**
 * A WebRTC offer or answer on its way to a browser, or the notice that an offer takes another way. IDs and
 * hashes have 20 Latin-1 characters.
 */
export type Signal = {
  readonly type: 'offer' | 'answer' | 'notice'
  readonly infoHash: string
  readonly from: string
  readonly to: string
  readonly offerId: string
  /** The WebSocket message, or '' in a notice. */
  readonly message: string
}

const fieldsSchema = v.pipe(
  text,
  v.parseJson(),
  v.tuple([v.picklist(['offer', 'answer', 'notice']), text, text, text, text]),
)

/** Returns the signals of a body. It leaves out malformed ones. */
export function decodeRelayBody(body: string): Signal[] {
  const lines = body.split('\n')
  const signals: Signal[] = []
  for (let i = 0; i + 1 < lines.length; i += 2) {
    const fields = v.safeParse(fieldsSchema, lines[i])
    if (!fields.success) continue
    const [type, infoHash, from, to, offerId] = fields.output
    signals.push({ type, infoHash, from, to, offerId, message: lines[i + 1]! })
  }
  return signals
}

export class SignalRelay {
  private readonly send: (member: number, body: string) => void
  private readonly bodiesByMember = new Map<number, string>()
  private reachableMembers: ReadonlySet<number> = new Set()

  /** `send` need not guarantee delivery. */
  constructor(send: SignalRelay['send']) {
    this.send = send
  }

  get hasUnsentSignals(): boolean {
    return this.bodiesByMember.size > 0
  }

  setReachableMembers(members: readonly number[]): void {
    this.reachableMembers = new Set(members)
  }

  isReachable(member: number): boolean {
    return this.reachableMembers.has(member)
  }

  /** Queues a signal until the next `flush`. Returns false if the member is unreachable. */
  tryAdd(member: number, { type, infoHash, from, to, offerId, message }: Signal): boolean {
    if (!this.isReachable(member)) return false
    const fields = JSON.stringify([type, infoHash, from, to, offerId])
    const body = `${this.bodiesByMember.get(member) ?? ''}${fields}\n${message}\n`
    this.bodiesByMember.set(member, body)
    if (body.length >= FULL_BODY_LENGTH) this.flush()
    return true
  }

  flush(): void {
    for (const [member, body] of this.bodiesByMember) this.send(member, body)
    this.bodiesByMember.clear()
  }
}
