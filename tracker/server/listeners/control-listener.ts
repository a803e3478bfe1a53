// A replica's control API listener, which is open from the start of the process. Until the replica is a
// cluster member, it serves only status, drain and stop. After that it delegates to the running member.

import { setTimeout as wait } from 'node:timers/promises'
import { create } from '@bufbuild/protobuf'
import type { Logger } from '@skep/cli/log.ts'
import { CertificateSchema, State } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { Tokens } from '../../admin/auth/tokens.ts'
import type { AuditRecord } from '../../admin/control/audit.ts'
import {
  type ControlledReplica,
  clusterRoutes,
  type LifecycleRequest,
  type MemberOperations,
  type StatusMessage,
} from '../../admin/control/cluster.ts'
import { tokenLookup } from '../../admin/control/credentials.ts'
import { passkeyMetrics } from '../../admin/control/passkey-metrics.ts'
import {
  type ControlCounts,
  type ControlServer,
  controlCounts,
  startControlServer,
} from '../../admin/control/server.ts'
import { controlToken, networkKeyName, type WatchedKeys } from '../../admin/keys/network-key.ts'
import type { LiveConfig } from '../../config/overrides.ts'
import type { Probe } from '../../frontend/http/health/health.ts'
import type { ReplicaHandle } from '../../replica/thread/handle.ts'
import { controlNamesOf } from '../components.ts'
import type { CertificateState } from '../stats/metrics.ts'
import type { Tls } from './tls.ts'

/** The running member that the control API delegates to. */
export type RunningMember = MemberOperations & {
  status(): Promise<StatusMessage>
  readonly live: () => Probe
  readonly ready: () => Probe
  readonly replica: Pick<ReplicaHandle, 'drain' | 'note'>
}

type WatchedResource = {
  readonly error: string
  /** Returns all warnings about the file, including `error`. */
  warnings?(): string[]
  stop(): void
}

const STANDBY_REASON = 'in standby until skep ctl start'

class ControlListener implements ControlledReplica {
  private readonly name: string
  private readonly version: string
  private readonly tls: Tls | null
  /** The active network keys. They stay valid if their file becomes unreadable. */
  readonly keys: WatchedKeys
  /** Tokens that the control API accepts. */
  readonly tokens = new Tokens()
  private readonly log: Logger
  private stopController = new AbortController()
  private lifecycleRequest = Promise.withResolvers<LifecycleRequest>()
  watchedFiles: WatchedResource[] = []
  readonly setup: LiveConfig
  /** The certificate for connections to other replicas, or null if only the network key is used. */
  replicaTls: CertificateState | null = null
  private runningMember: RunningMember | null = null
  private notMemberReason = 'reading the Raft log'
  /** True if the replica is in standby: stopped, but able to start again. */
  private inStandby = false
  /** Error of the last failed start, or ''. */
  private startError = ''
  /** True once a stop without standby has been requested, after which the process exits. */
  private isExiting = false
  /** The control server, or null until it is listening. */
  server: ControlServer | null = null
  /** True while draining before a shutdown. The replica fails readiness but keeps serving. */
  draining = false

  constructor(setup: LiveConfig, version: string, keys: WatchedKeys, tls: Tls | null, log: Logger) {
    this.tls = tls
    this.setup = setup
    this.name = setup.config.name
    this.version = version
    this.keys = keys
    // Log audit records at info level, whatever the configured level, unless logging is silent.
    this.log = log.level === 'silent' ? log : log.child({}, { level: 'info' })
    const onChange = (now: readonly string[]): void => this.tokens.setRoot(now.map(controlToken))
    onChange(keys.keys)
    keys.subscribe(onChange)
  }

  /** Resolves when a stop or start is requested through the control API. */
  get lifecycleRequested(): Promise<LifecycleRequest> {
    return this.lifecycleRequest.promise
  }

  /** Aborted when a stop is requested. */
  get stopSignal(): AbortSignal {
    return this.stopController.signal
  }

  /**
   * Enters standby, in which the replica is stopped but the control API can start it again. Tokens that were
   * valid at that time stay valid. `startError` is the error of a failed start, or ''.
   */
  enterStandby(startError: string): void {
    const { runningMember: member } = this
    if (member !== null) this.tokens.setStoredLookup(tokenLookup(member.changes.credentials.list('token')))
    for (const file of this.watchedFiles) file.stop()
    this.watchedFiles = []
    this.runningMember = null
    this.replicaTls = null
    this.draining = false
    this.inStandby = true
    if (!this.isExiting) {
      this.lifecycleRequest = Promise.withResolvers()
      this.stopController = new AbortController()
    }
    this.startError = startError === '' ? '' : `the last start failed: ${startError}`
    this.notMemberReason = startError === '' ? STANDBY_REASON : `${STANDBY_REASON}; ${this.startError}`
  }

  /**
   * Sets the reason why this replica is not a member yet. An empty reason is shown as "reading the Raft log".
   */
  setPendingReason(reason: string): void {
    this.notMemberReason = reason === '' ? 'reading the Raft log' : reason
  }

  /** Registers a watched file. Its errors appear in the status, and it is watched until the replica stops. */
  watch(file: WatchedResource): void {
    this.watchedFiles.push(file)
  }

  /** Returns the active certificates, keyed by purpose. */
  certificates(): Readonly<Record<string, CertificateState>> {
    return {
      ...(this.tls === null ? {} : { public: this.tls.certificate }),
      ...(this.replicaTls === null ? {} : { replica: this.replicaTls }),
    }
  }

  /** Attaches the running member, which enables the full API. */
  attachMember(runningMember: RunningMember): void {
    this.runningMember = runningMember
    this.tokens.setStoredLookup(runningMember.changes.credentials.token)
    if (this.draining) void runningMember.replica.drain(true).catch(() => {})
  }

  /** Records an attempted change in the audit log. */
  audit(record: AuditRecord): void {
    const { caller, from, request, outcome } = record
    this.log.info({ audit: true, ...record }, 'control API request')
    const result = outcome === 'done' ? '' : `: ${outcome}`
    // Do not replicate denied attempts: an unauthorized caller must not cause disk writes on every replica.
    this.runningMember?.replica.note(
      `${caller} from ${from}: ${request}${result}`,
      outcome !== 'permission_denied',
    )
  }

  /** Returns the control server's counters. */
  counts(): Readonly<ControlCounts> {
    return this.server?.counts ?? controlCounts()
  }

  memberOperations(): MemberOperations | null {
    return this.runningMember
  }

  pendingReason(): string {
    return this.runningMember === null ? this.notMemberReason : ''
  }

  live(): Probe {
    return this.runningMember?.live() ?? { ok: true, reason: 'alive' }
  }

  ready(): Probe {
    return this.runningMember?.ready() ?? { ok: false, reason: this.notMemberReason }
  }

  async status(): Promise<StatusMessage> {
    const certificates = Object.entries(this.certificates()).map(([use, { expiresAt, error }]) =>
      create(CertificateSchema, { use, error, expiresAt: BigInt(Math.floor(expiresAt / 1000)) }),
    )
    const networkKeys = this.keys.keys.map(networkKeyName)
    const own = { networkKeys, certificates, draining: this.draining }
    const warnings = [this.keys, ...this.watchedFiles].flatMap(
      (file: WatchedResource) =>
        file.warnings?.() ?? (file.error === '' ? [] : [`${file.error}. The previous content stays active`]),
    )
    warnings.push(...(this.tls?.certificate.warnings() ?? []), ...(this.server?.warnings() ?? []))
    if (this.runningMember === null)
      return {
        ...own,
        name: this.name,
        version: this.version,
        uptimeSeconds: process.uptime(),
        state: this.inStandby ? State.STOPPED : State.STARTING,
        notReady: this.notMemberReason,
        bootstrapPendingReason: this.notMemberReason,
        warnings: this.startError === '' ? warnings : [this.startError, ...warnings],
      }
    const status = await this.runningMember.status()
    return { ...status, ...own, warnings: [...(status.warnings ?? []), ...warnings] }
  }

  async drain(forMs: number, undo: boolean, signal: AbortSignal): Promise<string> {
    this.draining = !undo
    if (this.runningMember === null)
      return 'this replica is not a cluster member yet, so there is no leadership to transfer'
    const result = await this.runningMember.replica.drain(!undo)
    if (undo) return result
    await wait(forMs, undefined, { signal, ref: false }).catch(() => {})
    return `${result}; this replica fails readiness but keeps serving until it is stopped`
  }

  stopped(): boolean {
    return this.inStandby
  }

  stop(purge: boolean, keepControl: boolean): void {
    if (keepControl && this.inStandby) return
    this.isExiting = !keepControl
    this.lifecycleRequest.resolve({ kind: 'stop', purge, keepControl })
    this.stopController.abort()
  }

  start(): void {
    this.inStandby = false
    this.startError = ''
    this.notMemberReason = 'reading the Raft log'
    this.lifecycleRequest.resolve({ kind: 'start' })
    this.lifecycleRequest = Promise.withResolvers()
  }
}

export type OpenControlListener = ControlListener & { readonly port: number; close(): Promise<void> }

/** Starts the control API listener. Rejects with the error from `listen`. */
export async function openControlListener(
  setup: LiveConfig,
  version: string,
  keys: WatchedKeys,
  tls: Tls | null,
  log: Logger,
): Promise<OpenControlListener> {
  const { config } = setup
  const listener = new ControlListener(setup, version, keys, tls, log)
  const server = await startControlServer({
    ...config,
    names: controlNamesOf(config),
    tls,
    tokens: listener.tokens,
    audit: (audited) => listener.audit(audited),
    routes: clusterRoutes(listener),
    live: () => listener.live(),
    passkeyMetrics: () =>
      passkeyMetrics(
        (slot) =>
          listener.memberOperations()?.changes.credentials.page('passkey', slot) ?? { found: [], next: 0 },
      ),
  })
  listener.server = server
  const close = (): Promise<void> => {
    for (const file of listener.watchedFiles) file.stop()
    return server.stop()
  }
  return Object.assign(listener, { port: server.port, close })
}
