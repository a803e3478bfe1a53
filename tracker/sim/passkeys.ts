// Passkey accounting in a simulated cluster. The leader issues one passkey, and some clients announce with it
// and track the totals that they report. The checkers compute the expected totals from the history,
// independently of swarm/credentials/accounting.ts.

import type { Random } from '@skep/testing/sim/random.ts'
import { EVENT_STARTED, EVENT_STOPPED } from '@skep/wire/tracker/udp-tracker.ts'
import { encodePasskey } from '../frontend/auth/passkey.ts'
import type { Member } from '../replica/member.ts'
import { addCredentialEntry } from '../swarm/credentials/credential-entry.ts'
import {
  CREDENTIALS_MIN_VERSION,
  credentialKeys,
  findCredentialByName,
  PASSKEYS_OFF,
  passkeyMode,
} from '../swarm/credentials/credentials.ts'
import { settingsEntry } from '../swarm/entries/entry.ts'
import type { Store } from '../swarm/table/store.ts'
import type { NodeEnvironment } from './host.ts'

const PASSKEY_NAME = 'crowd'
/** Time after which every serving member has applied a new setting. */
const PROPAGATION_MS = 3000

export type ByteTotals = { down: number; up: number }

/** The passkey shared by all clients of a simulation. */
export class SimulatedPasskey {
  /** If false, this simulation uses no passkey. */
  enabled = false
  /**
   * Sum of the byte totals in acknowledged announces. The tracker must account at least this much to the
   * passkey.
   */
  readonly acknowledged: ByteTotals = { down: 0, up: 0 }
  private passkeyText: string | null = null
  /**
   * True if passkeys were enabled after bootstrap, so that some members may not have applied the setting yet.
   */
  private enabledLater = false
  private availableSinceMs = Number.POSITIVE_INFINITY

  /** The leader's periodic task: enables passkeys and creates one. */
  runOnce({ store, canary, random }: NodeEnvironment, member: Pick<Member<unknown>, 'propose'>): void {
    if (
      !this.enabled ||
      canary !== null ||
      this.passkeyText !== null ||
      store.clusterVersion < CREDENTIALS_MIN_VERSION
    )
      return
    if (passkeyMode(store) === PASSKEYS_OFF) {
      this.enabledLater = true
      void member.propose(settingsEntry({ passkeys: 'optional' }))
      return
    }
    const passkey = findCredentialByName(store, 'passkey', PASSKEY_NAME)
    if (passkey === null) {
      const spare = random.bytes(64)
      void member.propose(
        addCredentialEntry({ kind: 'passkey', name: PASSKEY_NAME, madeSeconds: 0, mark: 0, spare }),
      )
      return
    }
    const { generation, passkeyKey } = credentialKeys(store)
    this.passkeyText = encodePasskey({ ...passkey, key: passkeyKey!, generation })
  }

  /** Returns the passkey for a client that starts now, or null if there is none yet. */
  passkeyAt(nowMs: number): string | null {
    if (this.passkeyText === null) return null
    this.availableSinceMs = Math.min(this.availableSinceMs, nowMs)
    return this.enabledLater && nowMs < this.availableSinceMs + PROPAGATION_MS ? null : this.passkeyText
  }
}

/** One client's reported and acknowledged transfer totals. */
export class TransferCounter {
  urlData = new Uint8Array(0)
  peerId: Uint8Array
  private readonly passkeys: SimulatedPasskey
  private readonly random: Random
  private reported: ByteTotals = { down: 0, up: 0 }
  private acknowledged: ByteTotals = { down: 0, up: 0 }
  /** True once the client's `started` announce was acknowledged. */
  private startAcknowledged = false

  constructor(passkeys: SimulatedPasskey, random: Random, peerId: Uint8Array) {
    this.passkeys = passkeys
    this.random = random
    this.peerId = peerId
  }

  /**
   * Returns the downloaded and uploaded byte totals for the client's next announce. They stop growing after
   * `stopped`, whether or not that was acknowledged.
   */
  nextTotals(event: number, nowMs: number): { downloaded: bigint; uploaded: bigint } {
    const { random, reported: reportedTotals } = this
    if (event === EVENT_STARTED) {
      const passkey = this.passkeys.passkeyAt(nowMs)
      this.startAcknowledged = false
      this.reported = { down: 0, up: 0 }
      this.acknowledged = { down: 0, up: 0 }
      if (passkey !== null) this.peerId = random.bytes(20)
      this.urlData = Buffer.from(passkey === null ? '' : `/announce?t=${passkey}`)
    } else if (this.startAcknowledged && this.urlData.length > 0) {
      reportedTotals.down += random.below(1000)
      reportedTotals.up += random.below(1000)
    }
    if (event === EVENT_STOPPED) this.startAcknowledged = false
    return { downloaded: BigInt(this.reported.down), uploaded: BigInt(this.reported.up) }
  }

  /** Records that the last announce was acknowledged. */
  acknowledge(): void {
    const { reported: reportedTotals, acknowledged, passkeys } = this
    this.startAcknowledged = true
    passkeys.acknowledged.down += reportedTotals.down - acknowledged.down
    passkeys.acknowledged.up += reportedTotals.up - acknowledged.up
    this.acknowledged = { ...reportedTotals }
  }
}

/** The totals in a committed change. `clientKey` identifies the client and its torrent. */
export type ReportedTotals = ByteTotals & { readonly clientKey: string; readonly started: boolean }

/** Reference model of the passkey's account, computed from the history. */
export class Account {
  readonly sums: ByteTotals = { down: 0, up: 0 }
  readonly peers = new Map<string, ByteTotals>()

  change({ clientKey, down, up, started }: ReportedTotals, leave: boolean): void {
    const last = this.peers.get(clientKey)
    if (last === undefined && leave) return
    const isReset = started && (last === undefined || down < last.down || up < last.up)
    const from = isReset ? { down: 0, up: 0 } : (last ?? { down, up })
    this.sums.down += Math.max(0, down - from.down)
    this.sums.up += Math.max(0, up - from.up)
    if (leave) this.peers.delete(clientKey)
    else this.peers.set(clientKey, { down: Math.max(down, from.down), up: Math.max(up, from.up) })
  }

  /** Compares the account with a table's. Returns the difference, or null if they agree. */
  findMismatch(store: Store): string | null {
    const passkey = findCredentialByName(store, 'passkey', PASSKEY_NAME)
    const { down, up } = this.sums
    const actual = [passkey?.downloadedBytes ?? 0, passkey?.uploadedBytes ?? 0, passkey?.peers ?? 0]
    const expected = [down, up, this.peers.size]
    if (actual.every((n, i) => n === expected[i])) return null
    return `the passkey's bytes downloaded, bytes uploaded and peers are ${actual.join(', ')}, expected ${expected.join(', ')}`
  }
}
