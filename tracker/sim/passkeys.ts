// Passkey accounting in a simulated cluster. The leader issues or imports one passkey, and some clients
// announce with it and track the totals that they report. The checkers compute the expected totals from the
// history, independently of swarm/accounting/accounting.ts.

import type { Random } from '@skep/testing/sim/random.ts'
import { EVENT_STARTED, EVENT_STOPPED } from '@skep/wire/tracker/udp-tracker.ts'
import { importPasskeyBatch } from '../admin/control/passkey-import.ts'
import type { AdminChangeResult } from '../admin/control/table-editor.ts'
import { encodePasskey } from '../announce/auth/passkey.ts'
import { addCredentialEntry } from '../swarm/credentials/credential-entry.ts'
import { findCredentialByName, readSigningKeys } from '../swarm/credentials/credentials.ts'
import { settingsEntry } from '../swarm/entries/entry.ts'
import type { Store } from '../swarm/table/store.ts'
import type { Leader } from './leader.ts'

const PASSKEY_NAME = 'crowd'
/** Time after which every serving member has applied a new setting. */
const MAX_SETTING_PROPAGATION_MS = 3000
/** Each client that starts can leave a session behind, and a passkey may hold 1,024 in a simulated table. */
const MAX_PASSKEY_STARTS = 1000

export type ByteTotals = { downloadedBytes: number; uploadedBytes: number }

/** The passkey shared by all clients of a simulation. */
export class SimulatedPasskey {
  /** If false, this simulation uses no passkey. */
  enabled = false
  /** The import that creates the passkey, or null if the leader issues it. */
  import: SimulatedImport | null = null
  /**
   * Sum of the byte totals in acknowledged announces. The tracker must account at least this much to the
   * passkey.
   */
  readonly acknowledgedTotals: ByteTotals = { downloadedBytes: 0, uploadedBytes: 0 }
  private passkeyText: string | null = null
  /**
   * True if passkeys were enabled after bootstrap, so that some members may not have applied the setting yet.
   */
  private wasEnabledAfterBootstrap = false
  private availableSinceMs = Number.POSITIVE_INFINITY
  private startCount = 0

  /** The leader's periodic task: enables passkeys and creates one. */
  enableAndCreatePasskey(leader: Leader): void {
    const { store, random } = leader
    if (!this.enabled || this.passkeyText !== null) return
    if (store.control.passkeys === 'off') {
      this.wasEnabledAfterBootstrap = true
      void leader.propose(settingsEntry({ passkeys: 'optional' }))
      return
    }
    if (this.import !== null) {
      if (this.import.isAcknowledged) this.passkeyText = IMPORTED_PASSKEY.text
      else void this.import.sendNextBatch(leader)
      return
    }
    const passkey = findCredentialByName(store, 'passkey', PASSKEY_NAME)
    if (passkey === null) {
      const initialSigningKeyBytes = random.bytes(64)
      void leader.propose(
        addCredentialEntry({
          kind: 'passkey',
          name: PASSKEY_NAME,
          createdAtSeconds: 0,
          proposalId: 0,
          initialSigningKeyBytes,
        }),
      )
      return
    }
    const { generation: keyGeneration, signingKey } = readSigningKeys(store)
    this.passkeyText = encodePasskey({ ...passkey, signingKey: signingKey!, keyGeneration })
  }

  /** Returns the passkey for a client that starts now, or null if that client stays anonymous. */
  passkeyForNewClient(nowMs: number): string | null {
    if (this.passkeyText === null || ++this.startCount > MAX_PASSKEY_STARTS) return null
    this.availableSinceMs = Math.min(this.availableSinceMs, nowMs)
    return this.wasEnabledAfterBootstrap && nowMs < this.availableSinceMs + MAX_SETTING_PROPAGATION_MS
      ? null
      : this.passkeyText
  }
}

/** One client's reported and acknowledged transfer totals. */
export class ClientByteCounter {
  announceUrlData = new Uint8Array(0)
  peerId: Uint8Array
  private readonly sharedPasskey: SimulatedPasskey
  private readonly random: Random
  private reportedTotals: ByteTotals = { downloadedBytes: 0, uploadedBytes: 0 }
  private acknowledgedTotals: ByteTotals = { downloadedBytes: 0, uploadedBytes: 0 }
  /** True once the client's `started` announce was acknowledged. */
  private isStartedEventAcknowledged = false

  constructor(passkeys: SimulatedPasskey, random: Random, peerId: Uint8Array) {
    this.sharedPasskey = passkeys
    this.random = random
    this.peerId = peerId
  }

  /**
   * Returns the downloaded and uploaded byte totals for the client's next announce. They stop growing after
   * `stopped`, whether or not that was acknowledged.
   */
  totalsForNextAnnounce(event: number, nowMs: number): { downloaded: bigint; uploaded: bigint } {
    const { random, reportedTotals } = this
    if (event === EVENT_STARTED) {
      const passkey = this.sharedPasskey.passkeyForNewClient(nowMs)
      this.isStartedEventAcknowledged = false
      this.reportedTotals = { downloadedBytes: 0, uploadedBytes: 0 }
      this.acknowledgedTotals = { downloadedBytes: 0, uploadedBytes: 0 }
      if (passkey !== null || this.announceUrlData.length > 0) this.peerId = random.bytes(20)
      this.announceUrlData = Buffer.from(passkey === null ? '' : `/announce?t=${passkey}`)
    } else if (this.isStartedEventAcknowledged && this.announceUrlData.length > 0) {
      reportedTotals.downloadedBytes += random.below(1000)
      reportedTotals.uploadedBytes += random.below(1000)
    }
    if (event === EVENT_STOPPED) this.isStartedEventAcknowledged = false
    return {
      downloaded: BigInt(this.reportedTotals.downloadedBytes),
      uploaded: BigInt(this.reportedTotals.uploadedBytes),
    }
  }

  /** Records that the last announce was acknowledged. */
  markLastAnnounceAcknowledged(): void {
    const { reportedTotals, acknowledgedTotals, sharedPasskey } = this
    this.isStartedEventAcknowledged = true
    sharedPasskey.acknowledgedTotals.downloadedBytes +=
      reportedTotals.downloadedBytes - acknowledgedTotals.downloadedBytes
    sharedPasskey.acknowledgedTotals.uploadedBytes +=
      reportedTotals.uploadedBytes - acknowledgedTotals.uploadedBytes
    this.acknowledgedTotals = { ...reportedTotals }
  }
}

/** The totals in a committed change. `clientKey` identifies the client and its torrent. */
export type ReportedTotals = ByteTotals & { readonly clientKey: string; readonly isStartedEvent: boolean }

/** Reference model of the passkey's account, computed from the history. */
export class PasskeyAccountModel {
  readonly accountedTotals: ByteTotals = { downloadedBytes: 0, uploadedBytes: 0 }
  /** The clients that count as the passkey's peers. The value tells whether one is still present. */
  private readonly peersByClientKey = new Map<string, () => boolean>()
  private readonly lastTotalsByClientKey = new Map<string, ByteTotals>()
  /** Totals from before a client's first known report. They count if its `started` arrives later. */
  private readonly baselinesByClientKey = new Map<string, ByteTotals>()

  /** Applies the periodic sweep, which finds the clients that were removed, as by a restore. */
  dropDepartedPeers(): void {
    for (const [clientKey, isPresent] of this.peersByClientKey)
      if (!isPresent()) this.peersByClientKey.delete(clientKey)
  }

  hasPeer(clientKey: string): boolean {
    return this.peersByClientKey.has(clientKey)
  }

  /** Applies a report. Each simulated run has its own peer ID, so its highest totals are its bytes. */
  applyReportedTotals(report: ReportedTotals, leave: boolean, isPresent: () => boolean): void {
    if (leave) this.peersByClientKey.delete(report.clientKey)
    else this.peersByClientKey.set(report.clientKey, isPresent)
    const { clientKey, isStartedEvent } = report
    if (!this.lastTotalsByClientKey.has(clientKey)) {
      this.lastTotalsByClientKey.set(clientKey, { ...report })
      this.baselinesByClientKey.set(clientKey, report)
    }
    const highest = this.lastTotalsByClientKey.get(clientKey)!
    for (const total of ['downloadedBytes', 'uploadedBytes'] as const) {
      if (isStartedEvent)
        this.accountedTotals[total] += this.baselinesByClientKey.get(clientKey)?.[total] ?? 0
      this.accountedTotals[total] += Math.max(0, report[total] - highest[total])
      highest[total] = Math.max(highest[total], report[total])
    }
    if (isStartedEvent) this.baselinesByClientKey.delete(clientKey)
  }

  /** Compares the account with a table's. Returns the difference, or null if they agree. */
  findMismatchWithTable(store: Store): string | null {
    const passkey =
      findCredentialByName(store, 'passkey', PASSKEY_NAME) ??
      findCredentialByName(store, 'passkey', IMPORTED_PASSKEY.name)
    const { downloadedBytes, uploadedBytes } = this.accountedTotals
    const actual = [passkey?.downloadedBytes ?? 0, passkey?.uploadedBytes ?? 0, passkey?.peers ?? 0]
    const expected = [downloadedBytes, uploadedBytes, this.peersByClientKey.size]
    if (actual.every((n, i) => n === expected[i])) return null
    return `the passkey's bytes downloaded, bytes uploaded and peers are ${actual.join(', ')}, expected ${expected.join(', ')}`
  }
}

const ROWS_PER_BATCH = 2
const IMPORTED_NAMES = ['ada', 'bob', 'cleo', 'dan', 'eve']
/** The name and text of the imported passkey that clients use. Its row is in the first batch. */
const IMPORTED_PASSKEY = { name: 'ada', text: 'imported-passkey-ada' }

/**
 * A passkey import. The leader runs the production code with one batch per maintenance round, so that the
 * import spans crashes and leader changes.
 */
export class SimulatedImport {
  isAcknowledged = false
  private importId = 0
  private sentRowCount = 0
  /** The process that handles the current batch. A batch at another process may never get a response. */
  private busyProcess: object | null = null

  /** The leader's periodic task: sends the next batch, or starts again after a failure. */
  async sendNextBatch(leader: Leader): Promise<void> {
    const { store, random } = leader
    if (this.isAcknowledged || this.busyProcess === leader.process) return
    this.busyProcess = leader.process
    const end = this.sentRowCount + ROWS_PER_BATCH
    const rows = IMPORTED_NAMES.slice(this.sentRowCount, end).map((name) => ({
      name,
      passkey: `imported-passkey-${name}`,
      line: 0,
    }))
    const batch = { importId: this.importId, rows, isLast: end >= IMPORTED_NAMES.length }
    const commitEntry = async (entry: Uint8Array): Promise<AdminChangeResult> => {
      const outcome = await leader.propose(entry)
      return outcome === 'committed' ? { kind: 'done' } : { kind: outcome, reason: '' }
    }
    const result = await importPasskeyBatch(store, commitEntry, batch, 0, 1 + random.below(2 ** 31))
    if (result.kind === 'done' && batch.isLast) {
      this.isAcknowledged = true
      leader.recordTraceEvent('imported')
    }
    if (this.busyProcess !== leader.process) return
    this.busyProcess = null
    if (result.kind === 'refused' || result.kind === 'unknown') return
    this.importId = result.kind === 'done' ? result.importId : 0
    this.sentRowCount = result.kind === 'done' ? end : 0
  }
}

/** Returns a violation if only some imported passkeys are valid, or none although `isAcknowledged`. */
export function findImportViolation(store: Store, isAcknowledged: boolean): string | null {
  const valid = IMPORTED_NAMES.filter((name) => findCredentialByName(store, 'passkey', name) !== null)
  if (valid.length === IMPORTED_NAMES.length || (valid.length === 0 && !isAcknowledged)) return null
  return `${valid.length} of ${IMPORTED_NAMES.length} imported passkeys are valid`
}
