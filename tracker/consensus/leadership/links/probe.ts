// The body of a PROBE frame, which every member sends to every other on each of its three connections. A
// probe may be lost, so safety must not depend on it.

import { count, encodeJson, flag, integer, type Parsed, text, tryDecodeJson } from '@skep/wire/json.ts'
import { LINK_CAUSES, LINK_STATES, type LinkCause } from '@skep/wire/tracker/links.ts'
import * as v from 'valibot'
import { memberId } from '../../transport/frames/frame-body.ts'
import { CHANNELS } from '../../transport/frames/types.ts'

const linkSchema = v.object({
  /** The member at the other end. */
  id: memberId,
  state: v.picklist(LINK_STATES),
  /** Like `state`, but a link that is only a little too slow still carries requests, and counts as good. */
  usability: v.picklist(LINK_STATES),
  /** True if the link is late at this moment, and not only on the bulk channel. */
  delaysRequests: flag,
  /** Why the probes are late, or '' for a good link. */
  cause: v.picklist(['', ...Object.keys(LINK_CAUSES)] as (LinkCause | '')[]),
  /** The round-trip time, or null if no probe returns. */
  rttMs: v.nullable(v.number()),
  /** How long the state has been `bad`, or 0. */
  badMs: count,
  /** How long the state has been `good`, or 0. */
  goodMs: count,
  /** The time since the end of each recent fault, newest first. */
  faultAgesMs: v.array(count),
  /** The number of recent leadership transfers that this end has made because of the link. */
  transferCount: count,
})
/** What one end has measured of a link. */
export type LinkMeasurement = Parsed<typeof linkSchema>

const handoverSchema = v.object({
  term: count,
  targetId: memberId,
  /** The name of the rule or of the caller's cause (leadership/transfer/controller.ts). */
  kind: text,
  /** The same in words. */
  reason: v.pipe(text, v.maxLength(1000)),
})
/** A leadership transfer for which the leader of `term` has sent TimeoutNow. */
export type Handover = Parsed<typeof handoverSchema>

const reportSchema = v.object({
  /** The sender's links to the voters. */
  links: v.array(linkSchema),
  /** True if the sender's disk has failed, or is too slow for any change while a majority has faster ones. */
  isDiskUnfit: flag,
  /** True if the sender's leader has lately been able to serve it (leadership/links/connectivity.ts). */
  isServed: flag,
  isStopping: flag,
  /** The member whose snapshot is arriving at the sender, or 0. Only the receiver can see that it moves. */
  snapshotSenderId: memberId,
  /** The transfer of the sender's current term, if there is one. */
  handover: v.optional(handoverSchema),
})
export type LinkReport = Parsed<typeof reportSchema>

const probeSchema = v.object({
  channel: integer(0, CHANNELS.length - 1),
  /** On the sender's clock. The recipient only echoes it. */
  sentAtMs: v.number(),
  /** The `sentAtMs` of the recipient's latest probe on this channel, and the time since that arrived. */
  echo: v.optional(v.tuple([v.number(), v.number()])),
  /** Only on the control channel. */
  report: v.optional(reportSchema),
})
export type Probe = Parsed<typeof probeSchema>

/** Returns a probe as JSON, padded with spaces to at least `minBytes`. */
export function encodeProbe(probe: Probe, minBytes: number): Uint8Array {
  const json = encodeJson(probe)
  if (json.length >= minBytes) return json
  const padded = new Uint8Array(minBytes).fill(0x20)
  padded.set(json)
  return padded
}

/** Returns null if the probe is malformed. */
export function decodeProbe(body: Uint8Array): Probe | null {
  return tryDecodeJson(probeSchema, body)
}
