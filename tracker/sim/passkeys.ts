// Passkey accounting in a simulated cluster. The leader issues one passkey, and some clients announce with it
// and track the totals that they report. The checkers compute the expected totals from the history,
// independently of swarm/accounting/accounting.ts.

import type { Random } from '@skep/testing/sim/random.ts'
import { EVENT_STARTED, EVENT_STOPPED } from '@skep/wire/tracker/udp-tracker.ts'
import { encodePasskey } from '../frontend/auth/passkey.ts'
import type { Member } from '../replica/member.ts'
import { addCredentialEntry } from '../swarm/credentials/credential-entry.ts'
import {
  CREDENTIALS_MIN_VERSION,
  findCredentialByName,
  PASSKEYS_OFF,
  passkeyMode,
  readSigningKeys,
} from '../swarm/credentials/credentials.ts'
import { settingsEntry } from '../swarm/entries/entry.ts'
import { PRIVATE_SITE_MIN_VERSION } from '../swarm/table/cluster-version.ts'
import type { Store } from '../swarm/table/store.ts'
import type { NodeEnvironment } from './host.ts'

const PASSKEY_NAME = 'crowd'
/** Time after which every serving member has applied a new setting. */
const MAX_SETTING_PROPAGATION_MS = 3000

export type ByteTotals = { downloadedBytes: number; uploadedBytes: number }

/** The passkey shared by all clients of a simulation. */
export class SimulatedPasskey {
  /** If false, this simulation uses no passkey. */
  enabled = false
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

  /** The leader's periodic task: enables passkeys and creates one. */
  enableAndCreatePasskey(
    { store, injectedBug, random }: NodeEnvironment,
    member: Pick<Member<unknown>, 'propose'>,
  ): void {
    if (
      !this.enabled ||
      injectedBug !== null ||
      this.passkeyText !== null ||
      store.clusterVersion < CREDENTIALS_MIN_VERSION
    )
      return
    if (passkeyMode(store) === PASSKEYS_OFF) {
      this.wasEnabledAfterBootstrap = true
      void member.propose(settingsEntry({ passkeys: 'optional' }))
      return
    }
    const passkey = findCredentialByName(store, 'passkey', PASSKEY_NAME)
    if (passkey === null) {
      const initialSigningKeyBytes = random.bytes(64)
      void member.propose(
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

  /** Returns the passkey for a client that starts now, or null if there is none yet. */
  passkeyForNewClient(nowMs: number): string | null {
    if (this.passkeyText === null) return null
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
      if (passkey !== null) this.peerId = random.bytes(20)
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
  readonly lastTotalsByClientKey = new Map<string, ByteTotals>()
  /** Totals from before a client's first known report. They count if its `started` arrives later. */
  private readonly baselinesByClientKey = new Map<string, ByteTotals>()

  /** Applies a report. Each simulated session has its own peer ID, so its highest totals are its bytes. */
  applyReportedTotals(report: ReportedTotals, leave: boolean, clusterVersion: number): void {
    if (clusterVersion < PRIVATE_SITE_MIN_VERSION) {
      this.applyByVersion4Rules(report, leave)
      return
    }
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

  private applyByVersion4Rules(
    { clientKey, downloadedBytes, uploadedBytes, isStartedEvent }: ReportedTotals,
    leave: boolean,
  ): void {
    const last = this.lastTotalsByClientKey.get(clientKey)
    if (last === undefined && leave) return
    const isReset =
      isStartedEvent &&
      (last === undefined || downloadedBytes < last.downloadedBytes || uploadedBytes < last.uploadedBytes)
    const from = isReset
      ? { downloadedBytes: 0, uploadedBytes: 0 }
      : (last ?? { downloadedBytes, uploadedBytes })
    this.accountedTotals.downloadedBytes += Math.max(0, downloadedBytes - from.downloadedBytes)
    this.accountedTotals.uploadedBytes += Math.max(0, uploadedBytes - from.uploadedBytes)
    if (leave) this.lastTotalsByClientKey.delete(clientKey)
    else
      this.lastTotalsByClientKey.set(clientKey, {
        downloadedBytes: Math.max(downloadedBytes, from.downloadedBytes),
        uploadedBytes: Math.max(uploadedBytes, from.uploadedBytes),
      })
  }

  /** Compares the account with a table's. Returns the difference, or null if they agree. */
  findMismatchWithTable(store: Store): string | null {
    const passkey = findCredentialByName(store, 'passkey', PASSKEY_NAME)
    const { downloadedBytes, uploadedBytes } = this.accountedTotals
    const actual = [passkey?.downloadedBytes ?? 0, passkey?.uploadedBytes ?? 0, passkey?.peers ?? 0]
    // From version 5 on, a periodic sweep closes the accounts of departed peers, which is not modeled.
    const clients = this.lastTotalsByClientKey.size
    const peers = store.clusterVersion < PRIVATE_SITE_MIN_VERSION ? clients : Math.min(clients, actual[2]!)
    const expected = [downloadedBytes, uploadedBytes, peers]
    if (actual.every((n, i) => n === expected[i])) return null
    return `the passkey's bytes downloaded, bytes uploaded and peers are ${actual.join(', ')}, expected ${expected.join(', ')}`
  }
}
