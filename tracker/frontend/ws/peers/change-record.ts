// The change record of the browser that is being handled, and the pipeline's request for it.

import { ADMITTED } from '../../../announce/outcomes.ts'
import type { AnnouncePipeline } from '../../../announce/pipeline.ts'
import { AnnounceRequest } from '../../../announce/request.ts'
import {
  MAX_OFFER_RECIPIENTS,
  type WebAnnouncer,
  writeWebChangeRecord,
} from '../../../swarm/queries/web-announce.ts'
import {
  CHANGE,
  CHANGE_INFO_HASH_OFFSET,
  KIND_PUT_PEER,
  KIND_REMOVE_MEMBER_WEB_PEERS,
  KIND_REMOVE_PEER,
  SEEDER_FLAG,
} from '../../../swarm/table/change.ts'
import { WORDS_PER_CHANGE_RECORD } from '../../../threads/ring.ts'
import type { AnnouncedState, Client } from './registry.ts'

/**
 * The `left` of a connection that has bytes left although its peer is a seeder. It keeps the connection from
 * earning seed time. A seeder's `left` of 1 has another meaning (swarm/peers/uncounted-seeders.ts).
 */
const SOME_BYTES_LEFT = 2n

/** Scratch space: each call overwrites what the previous one has written. */
export class WebChangeRecord {
  readonly words = new Int32Array(WORDS_PER_CHANGE_RECORD)
  readonly request = new AnnounceRequest(this.words, new Uint16Array(0), MAX_OFFER_RECIPIENTS)
  private readonly bytes = Buffer.from(this.words.buffer)
  private readonly ids = Buffer.alloc(40)
  private readonly infoHash = this.ids.subarray(0, 20)
  private readonly peerId = this.ids.subarray(20)
  private readonly pipeline: AnnouncePipeline
  private readonly announcer: WebAnnouncer

  constructor(pipeline: AnnouncePipeline, announcer: WebAnnouncer) {
    this.pipeline = pipeline
    this.announcer = announcer
    this.request.addressAt = 0
  }

  setClient({ from, credential }: Client, arrivedAtMs: number): void {
    const { request } = this
    request.address = from.words
    request.isIpv6 = from.v6
    request.credential = credential
    request.arrivedMs = arrivedAtMs
  }

  /** Writes the record that stores a peer. `first` is its oldest connection on this replica. */
  writePut(key: string, state: AnnouncedState, first: Client, isLate: boolean, eventFlag = 0): void {
    this.write(KIND_PUT_PEER, eventFlag, key, state)
    this.words[CHANGE.offsets.key] = this.announcer.browserDetailOf(first.from, isLate)
  }

  /**
   * Writes the record that removes a peer, with its final transfer totals if they are known. `silenceMs` is
   * the time since their announce, which earns no seed time.
   */
  writeRemoval(key: string, state?: AnnouncedState, silenceMs = 0): void {
    this.write(KIND_REMOVE_PEER, 0, key, state)
    this.words[CHANGE.offsets.key] = Math.ceil(silenceMs / 1000)
  }

  /** Writes the record that removes all peers of this replica. */
  writeRemovalOfAll(): void {
    this.words.fill(0)
    this.words[CHANGE.offsets.word0] = KIND_REMOVE_MEMBER_WEB_PEERS
  }

  private write(
    kind: typeof KIND_PUT_PEER | typeof KIND_REMOVE_PEER,
    flags: number,
    key: string,
    state: AnnouncedState | undefined,
  ): void {
    const { words, bytes, request } = this
    this.ids.write(key, 0, 'latin1')
    writeWebChangeRecord(words, kind, flags | (state?.seeder ? SEEDER_FLAG : 0), this.peerId, this.infoHash)
    bytes.writeBigUInt64BE(BigInt(state?.downloadedBytes ?? 0), CHANGE.offsets.downloaded * 4)
    bytes.writeBigUInt64BE(BigInt(state?.uploadedBytes ?? 0), CHANGE.offsets.uploaded * 4)
    const hasHiddenBytesLeft = state?.seeder && state.reportsSeeding === false
    bytes.writeBigUInt64BE(hasHiddenBytesLeft ? SOME_BYTES_LEFT : 0n, CHANGE.offsets.left * 4)
    request.words = words
    request.at = 0
  }

  /**
   * Checks a peer's client as if it had just announced, for a change that this replica makes on its behalf.
   * Adds the client's passkey to the record. Returns false if the client is no longer admitted.
   */
  admitOnBehalfOf(client: Client, nowMs: number): boolean {
    const { pipeline, words } = this
    this.setClient(client, nowMs)
    if (pipeline.admit(this.request, words, CHANGE_INFO_HASH_OFFSET, 1) !== ADMITTED) return false
    pipeline.completeRecord(words, 0)
    return !pipeline.isClientDenied(words, 0) && !pipeline.isDownloadDenied(words, 0)
  }
}
