// Runs a replica's bootstrap: queries the other replicas, forms a new cluster with them or joins theirs, and
// responds to their queries meanwhile. decide.ts decides each step. This module executes it, and persists
// each result before telling any other replica. The caller opens the front ends only after the bootstrap
// record is applied.

import { type Directory, directoryOf } from '../../directory/directory.ts'
import { initializeLog } from '../../log/initialize.ts'
import type { LogStore } from '../../log/log.ts'
import {
  acceptClusterProposal,
  assignInitialMembers,
  type BootstrapInput,
  decodeIdentity,
  encodeIdentity,
  type Identity,
  memberIdOf,
  nextBootstrapStep,
  type ProbeResult,
} from './decide.ts'
import {
  decodeMembershipQuery,
  decodeMembershipResponse,
  encodeMembershipQuery,
  encodeMembershipResponse,
  type MembershipQuery,
  type MembershipResponse,
} from './messages.ts'

/** Interval at which a starting replica queries the others for their bootstrap state. */
const ROUND_INTERVAL_MS = 500
/** Maximum number of redirects to the leader. */
const MAX_REDIRECTS = 4

export type BootstrapOptions = {
  readonly log: Pick<LogStore, 'identity' | 'setIdentity' | 'snapshot' | 'createSnapshot' | 'append'>
  readonly name: string
  /** The advertised `host:port` of this replica, or '' for a standalone one. */
  readonly address: string
  /** `--initial-members`, including this replica. Empty for a standalone replica. */
  readonly initialMembers: readonly { readonly name: string; readonly address: string }[]
  /** `--join`: addresses of members of a running cluster, or null if the option is not set. */
  readonly join: readonly string[] | null
  /**
   * Returns the current addresses from the peers file, or null if there is none. With a peers file and no
   * initial members, the replica only joins and never creates a cluster.
   */
  readonly seedAddresses?: () => readonly string[] | null
  /** If true, joins as a permanent learner. */
  readonly learner: boolean
  /** The requested member number (`--id`). If absent, it is derived from the name. */
  readonly number?: number
  /**
   * Sends one request and returns the response (see probe.ts). Rejects if there is none. The error then has
   * `wrongKey` set if the network keys differ.
   */
  readonly query: (address: string, query: Uint8Array) => Promise<Uint8Array>
  /** Returns 32 cryptographically secure random bits. */
  readonly randomWord: () => number
  /** The highest cluster version that this replica supports. */
  readonly maxClusterVersion: number
  /** Creates the state machine's bootstrap record for a new cluster at version `clusterVersion`. */
  readonly createBootstrapRecord: (clusterId: string, clusterVersion: number) => unknown
  /**
   * Returns the reason why this replica cannot run a cluster with this bootstrap record, such as too little
   * memory, or null if it can.
   */
  readonly checkCompatibility: (bootstrapRecord: unknown) => string | null
  /** `--restore-from`: bootstraps a single-member cluster from a backup, which the others then join. */
  readonly restore?: RestoreStep | null
  readonly pause: (ms: number) => Promise<void>
  /** Reports what bootstrap is waiting for, whenever that changes. */
  readonly onStatus: (message: string) => void
}

export type RestoreStep = {
  readonly file: string
  /**
   * Writes the cluster, the table and the identity to the log. Safe to repeat after a crash. Rejects if the
   * backup is unusable.
   */
  readonly begin: () => Promise<Identity>
}

/** The replica cannot start with its configuration. The message is meant for the administrator. */
export class BootstrapError extends Error {
  override readonly name = 'BootstrapError'
}

/** The replica was stopped before it became a member. */
export class BootstrapStopped extends Error {
  override readonly name = 'BootstrapStopped'
}

export class Bootstrap {
  private readonly options: BootstrapOptions
  private identity: Identity | null
  private lastStatus = ''
  private stopped = false
  /** True if a crash interrupted `restore`, which must be repeated. */
  private readonly restoreInterrupted: boolean
  /**
   * Serializes identity writes, because another replica's record may arrive while this one creates its own.
   */
  private pendingIdentityWrite: Promise<unknown> = Promise.resolve()

  constructor(options: BootstrapOptions) {
    this.options = options
    const { identity } = options.log
    const known = identity === null ? null : decodeIdentity(identity, options.maxClusterVersion)
    this.restoreInterrupted = known?.phase === 'restoring' && (options.restore ?? null) !== null
    this.identity = this.restoreInterrupted ? null : known
  }

  /**
   * Resolves once this replica is a member. Rejects if it cannot start, is stopped, or the disk fails. Safe
   * to repeat after a crash.
   */
  async run(): Promise<Identity> {
    const restore = this.options.restore ?? null
    if (restore !== null && this.identity !== null)
      this.reportStatus(
        `ignoring --restore-from ${restore.file}: this data directory already belongs to a cluster`,
      )
    for (;;) {
      if (this.stopped) throw new BootstrapStopped('the replica was stopped before it became a member')
      const step = nextBootstrapStep(await this.gatherInput())
      if (step.kind === 'resume') return await this.initializeLog(step.identity)
      if (step.kind === 'fail') throw new BootstrapError(step.reason)
      if (step.kind === 'start') {
        await this.updateIdentity((now) => (now?.clusterId === step.identity.clusterId ? step.identity : now))
        continue
      }
      if (step.kind === 'create' && restore !== null) {
        if (step.level < this.options.maxClusterVersion)
          throw new BootstrapError(
            `--restore-from ${restore.file}: an initial member runs an older version, which cannot read the backup`,
          )
        this.identity = await restore.begin()
        continue
      }
      if (step.kind === 'create') {
        await this.createCluster(step.members, step.level)
        continue
      }
      if (step.kind === 'join' && restore !== null) this.skipRestore(restore)
      if (step.kind === 'join' && (await this.prepareJoin(step.contact))) continue
      if (step.kind === 'request-join' && (await this.requestJoin(step.identity))) continue
      if (step.kind === 'propose') await this.sendProposal(step.to, step.reason)
      if (step.kind === 'wait') this.reportStatus(step.reason)
      await this.options.pause(ROUND_INTERVAL_MS)
    }
  }

  /**
   * Skips `--restore-from`, because an existing cluster will supply the state. Fails if an earlier restore
   * was interrupted.
   */
  private skipRestore({ file }: RestoreStep): void {
    if (this.restoreInterrupted)
      throw new BootstrapError(
        `--restore-from ${file} was interrupted, and a cluster now exists: delete this data directory and restart the replica to join it`,
      )
    this.reportStatus(`ignoring --restore-from ${file}: this replica is joining an existing cluster`)
  }

  /** Makes `run` reject before its next step. */
  stop(): void {
    this.stopped = true
  }

  /**
   * Handles requests for `Receiver.onQuery` until `run` ends. The membership controller handles them
   * afterwards.
   */
  async handleQuery(bytes: Uint8Array): Promise<Uint8Array> {
    const query = decodeMembershipQuery(bytes)
    return encodeMembershipResponse(await this.respondToQuery(query))
  }

  private async respondToQuery(query: MembershipQuery | null): Promise<MembershipResponse> {
    if (query === null)
      return {
        is: 'refused',
        sentence: 'the membership request is malformed or from an unsupported version',
        final: true,
      }
    if (query.ask === 'pledge') {
      const incompatibility = this.options.checkCompatibility(query.pledge.birth)
      if (incompatibility !== null)
        return { is: 'refused', sentence: `"${this.options.name}": ${incompatibility}`, final: true }
      let rejection = ''
      // Acknowledge the bootstrap record only after it is on disk.
      await this.updateIdentity((now) => {
        const taken = acceptClusterProposal(this.localInput(now), query.pledge)
        if (typeof taken === 'string') rejection = taken
        return typeof taken === 'string' ? now : taken
      })
      if (rejection !== '') return { is: 'refused', sentence: rejection, final: false }
    } else if (query.ask !== 'who')
      return { is: 'later', sentence: `"${this.options.name}" is not a cluster member yet` }
    return this.identityResponse()
  }

  private identityResponse(): MembershipResponse {
    const { name } = this.options
    const now = this.identity
    if (now === null || now.phase === 'joining')
      return {
        is: 'empty',
        name,
        initialMembers: this.initialMemberNames(),
        level: this.options.maxClusterVersion,
      }
    const { clusterId, memberId: id } = now
    if (now.phase === undefined) return { is: 'member', name, clusterId, id }
    return { is: 'forming', name, clusterId, initialMembers: now.initialMembers.map((m) => m.name) }
  }

  private seedAddresses(): readonly string[] | null {
    return this.options.seedAddresses?.() ?? null
  }

  private initialMemberNames(): string[] {
    return this.options.initialMembers.map((m) => m.name)
  }

  private localInput(identity: Identity | null): Omit<BootstrapInput, 'probeResults'> {
    return {
      level: this.options.maxClusterVersion,
      identity,
      name: this.options.name,
      initialMembers: this.initialMemberNames(),
      joinOnly:
        this.options.join !== null ||
        (this.options.initialMembers.length === 0 && this.seedAddresses() !== null),
    }
  }

  private async gatherInput(): Promise<BootstrapInput> {
    await this.pendingIdentityWrite
    const targets = new Map<string, string>()
    if (this.identity === null) {
      for (const m of this.options.initialMembers)
        if (m.name !== this.options.name) targets.set(m.name, m.address)
      const named = new Set(this.options.initialMembers.map((m) => m.address))
      for (const address of [...(this.options.join ?? []), ...(this.seedAddresses() ?? [])])
        if (address !== this.options.address && !named.has(address)) targets.set(address, address)
    } else if (this.identity.phase === 'forming')
      for (const m of this.identity.initialMembers)
        if (m.name !== this.options.name && m.address !== undefined) targets.set(m.name, m.address)
    const responses = new Map<string, ProbeResult>()
    await Promise.all(
      [...targets].map(async ([name, address]) => void responses.set(name, await this.probeAddress(address))),
    )
    return { ...this.localInput(this.identity), probeResults: responses }
  }

  private async probeAddress(address: string): Promise<ProbeResult> {
    const response = await this.request(address, { ask: 'who' })
    if ('silent' in response) return response.silent
    if (response.is === 'empty') return { ...response, kind: 'empty' }
    if (response.is === 'forming') return { ...response, kind: 'forming' }
    if (response.is === 'member')
      return { kind: 'member', clusterId: response.clusterId, name: response.name }
    return { kind: 'silent', reason: 'unexpected response' }
  }

  private async request(
    address: string,
    query: MembershipQuery,
  ): Promise<MembershipResponse | { silent: ProbeResult }> {
    try {
      const response = decodeMembershipResponse(
        await this.options.query(address, encodeMembershipQuery(query)),
      )
      return response ?? { silent: { kind: 'silent', reason: 'malformed response' } }
    } catch (error) {
      const { wrongKey, certificate } = error as { wrongKey?: unknown; certificate?: unknown }
      if (wrongKey === true) return { silent: { kind: 'wrong key' } }
      const reason = error instanceof Error ? error.message : String(error)
      return { silent: { kind: certificate === true ? 'certificate' : 'silent', reason } }
    }
  }

  private randomMemberId(): number {
    return memberIdOf(this.options.randomWord(), this.options.randomWord())
  }

  private async createCluster(members: readonly string[], clusterVersion: number): Promise<void> {
    const { options } = this
    const hex = (): string => (options.randomWord() >>> 0).toString(16).padStart(8, '0')
    const clusterId = hex() + hex() + hex() + hex()
    const address = (name: string): string | undefined =>
      name === options.name && options.address !== ''
        ? options.address
        : options.initialMembers.find((m) => m.name === name)?.address
    const initialMembers = assignInitialMembers(members, address, () => this.randomMemberId())
    const me = initialMembers.find((m) => m.name === options.name)!
    const identity: Identity = {
      version: clusterVersion,
      clusterId,
      memberId: me.id,
      name: options.name,
      initialMembers,
      birth: options.createBootstrapRecord(clusterId, clusterVersion),
      ...(initialMembers.length > 1 ? { phase: 'forming' } : {}),
    }
    // A bootstrap record received from another replica in the meantime takes precedence.
    await this.updateIdentity((now) => now ?? identity)
  }

  private async sendProposal(to: readonly string[], reason: string): Promise<void> {
    const identity = this.identity
    if (identity?.phase !== 'forming') return
    const { clusterId, initialMembers, birth: bootstrapRecord, version: clusterVersion } = identity
    const proposal = { clusterId, initialMembers, birth: bootstrapRecord, level: clusterVersion }
    const rejections = await Promise.all(
      to.map(async (name) => {
        const address = initialMembers.find((m) => m.name === name)?.address ?? ''
        const response = await this.request(address, { ask: 'pledge', pledge: proposal })
        return 'is' in response && response.is === 'refused' ? response.sentence : ''
      }),
    )
    const message = [...rejections.filter((a) => a !== ''), reason].filter((s) => s !== '').join('; ')
    if (message !== '') this.reportStatus(message)
  }

  /**
   * Fetches the cluster's bootstrap record and persists this replica's future identity. Returns true to
   * continue without a pause.
   */
  private async prepareJoin(contact: string): Promise<boolean> {
    const { options } = this
    if (options.address === '')
      throw new BootstrapError('cannot join a cluster without an address that the other replicas can reach')
    const address = options.initialMembers.find((m) => m.name === contact)?.address ?? contact
    const who = await this.probeAddress(address)
    if (who.kind !== 'member') return false
    const response = await this.request(address, { ask: 'record', clusterId: who.clusterId })
    if ('silent' in response || response.is !== 'record') {
      this.reportStatus('sentence' in response ? response.sentence : `"${contact}" stopped responding`)
      return false
    }
    const incompatibility = options.checkCompatibility(response.birth)
    if (incompatibility !== null) throw new BootstrapError(incompatibility)
    const { clusterId, birth: bootstrapRecord, members } = response
    const identity: Identity = {
      version: 1,
      clusterId,
      memberId: this.randomMemberId(),
      name: options.name,
      initialMembers: [],
      birth: bootstrapRecord,
      phase: 'joining',
      known: members,
    }
    await this.updateIdentity((now) => now ?? identity)
    return true
  }

  /** Requests to join, following redirects to the leader. Returns true on success. */
  private async requestJoin(identity: Identity): Promise<boolean> {
    const { options } = this
    const { clusterId, memberId: id, name } = identity
    const { address: own, learner, maxClusterVersion: clusterVersion } = options
    const numberField = options.number === undefined ? {} : { number: options.number }
    const query: MembershipQuery = {
      ask: 'join',
      clusterId,
      id,
      name,
      address: own,
      learner,
      level: clusterVersion,
      ...numberField,
    }
    const addresses = [
      ...(options.join ?? []),
      ...(this.seedAddresses() ?? []),
      ...options.initialMembers.filter((m) => m.name !== name).map((m) => m.address),
      ...(identity.known ?? []).map((m) => m.address),
    ]
    let message = 'no cluster member is responding'
    for (const address of new Set(addresses.filter((a) => a !== '' && a !== options.address))) {
      const response = await this.followRedirects(address, query)
      if ('silent' in response || !('sentence' in response)) continue
      message = response.sentence
      if (response.is === 'refused' && response.final) throw new BootstrapError(response.sentence)
      if (response.is !== 'done') continue
      await this.updateIdentity((now) => {
        const { phase, ...member } = now ?? identity
        return { ...member, known: response.members }
      })
      return true
    }
    this.reportStatus(`${name} is waiting to join: ${message}`)
    return false
  }

  private async followRedirects(
    address: string,
    query: MembershipQuery,
  ): Promise<MembershipResponse | { silent: ProbeResult }> {
    let response = await this.request(address, query)
    for (let hop = 0; hop < MAX_REDIRECTS && 'is' in response && response.is === 'elsewhere'; hop++)
      response = await this.request(response.address, query)
    return response
  }

  private async initializeLog(identity: Identity): Promise<Identity> {
    const incompatibility = this.options.checkCompatibility(identity.birth)
    if (incompatibility !== null) throw new BootstrapError(incompatibility)
    await initLogForIdentity(this.options.log, identity)
    return identity
  }

  private updateIdentity(change: (now: Identity | null) => Identity | null): Promise<void> {
    const done = this.pendingIdentityWrite.then(async () => {
      const next = change(this.identity)
      if (next === null || next === this.identity) return
      await this.options.log.setIdentity(encodeIdentity(next))
      this.identity = next
    })
    this.pendingIdentityWrite = done.catch(() => {})
    return done
  }

  private reportStatus(message: string): void {
    if (message !== this.lastStatus) this.options.onStatus(message)
    this.lastStatus = message
  }
}

/**
 * Initializes the log of an initial member. A joining member starts with an empty log and gets the state from
 * the leader. Idempotent.
 */
export const initLogForIdentity = async (
  log: Pick<LogStore, 'snapshot' | 'createSnapshot' | 'append'>,
  identity: Identity,
): Promise<void> => {
  const ids = (learner: boolean): number[] =>
    identity.initialMembers.filter((m) => (m.learner ?? false) === learner).map((m) => m.id)
  if (identity.initialMembers.length > 0) await initializeLog(log, ids(false), ids(true))
}

/** Returns the initial directory for MembersMachine, before any snapshot or entry is applied. */
export const initialDirectory = (identity: Identity): Directory =>
  directoryOf(
    identity.initialMembers.length > 0
      ? identity.initialMembers.map(({ id, name, address }) => ({ id, name, address: address ?? '' }))
      : (identity.known ?? []),
  )
