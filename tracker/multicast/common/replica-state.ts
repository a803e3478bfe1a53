// Polls the local replica's control API for the state that the sidecar needs, authenticating with the network
// key. The state is discarded if the replica rejects the key or stops responding.

import { Code, ConnectError } from '@connectrpc/connect'
import { type Endpoint, formatEndpoint } from '@skep/cli/options/values.ts'
import { Role, type StatusResponse } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { controlToken } from '../../admin/keys/network-key.ts'
import { type ClusterClient, clusterClient } from '../../commands/ctl/common/client.ts'

export type ReplicaState = {
  readonly name: string
  readonly clusterId: string
  readonly isLeader: boolean
  /** Name of the leader, or '' if none is known. */
  readonly leader: string
  /** Member names, sorted. */
  readonly members: readonly string[]
  /** The replica's `--id`, or 0 if it is not known yet. */
  readonly number: number
  /** The replica's announce ports. */
  readonly udpPort: number
  readonly httpPort: number
  /** Listen addresses. 0.0.0.0 and :: mean all addresses of that family. */
  readonly hosts: readonly string[]
  /** True if the cluster accepts peers from Local Service Discovery (BEP 14). */
  readonly lsd: boolean
}

/** Interval between status requests to the replica while its state is known. */
const STATUS_POLL_MS = 5000
const POLL_UNKNOWN_MS = 1000
/**
 * Polling interval after an authentication failure, slow enough to stay under the invalid token rate limit.
 */
const POLL_REJECTED_MS = 15_000
const STATUS_TIMEOUT_MS = 2000
/** The replica counts as down after this long without a response. */
const DOWN_AFTER_MS = 12_000

export class ReplicaStatePoller {
  /** The replica's state, or null if it is unknown. */
  state: ReplicaState | null = null
  /** Why the replica's state is unknown, or '' if it is known. */
  error = "the replica's status has not been requested yet"
  private readonly url: string
  private readonly keys: () => readonly string[]
  private readonly onChange: () => void
  private client: { readonly keys: readonly string[]; readonly client: ClusterClient } | null = null
  private lastSeenMs = Number.NEGATIVE_INFINITY
  private tokenRejected = false
  private timer: NodeJS.Timeout | undefined
  private readonly stopping = new AbortController()

  /** `onChange` is called whenever the state or the error changes. */
  constructor(control: Endpoint, keys: () => readonly string[], onChange: () => void) {
    this.url = `http://${formatEndpoint(control)}`
    this.keys = keys
    this.onChange = onChange
  }

  /** Polls now and keeps polling until `stop` is called. */
  async run(): Promise<void> {
    const before = JSON.stringify([this.state, this.error])
    await this.poll()
    if (this.stopping.signal.aborted) return
    const pauseMs = this.tokenRejected
      ? POLL_REJECTED_MS
      : this.state === null
        ? POLL_UNKNOWN_MS
        : STATUS_POLL_MS
    this.timer = setTimeout(() => void this.run(), pauseMs)
    if (JSON.stringify([this.state, this.error]) !== before) this.onChange()
  }

  stop(): void {
    this.stopping.abort()
    clearTimeout(this.timer)
  }

  private async poll(): Promise<void> {
    const keys = this.keys()
    if (this.client?.keys !== keys)
      this.client = { keys, client: clusterClient(this.url, keys.map(controlToken)) }
    this.tokenRejected = false
    const options = { timeoutMs: STATUS_TIMEOUT_MS, signal: this.stopping.signal }
    const found =
      keys.length === 0
        ? 'the network key is not available yet'
        : await this.client.client
            .status({}, options)
            .then(stateOf, (error: unknown) => this.describeFailure(error))
    if (found === null) return
    this.state = typeof found === 'string' ? null : found
    this.error = typeof found === 'string' ? found : ''
    if (typeof found !== 'string') this.lastSeenMs = performance.now()
  }

  /**
   * Describes a failed poll. Returns null if the last response is less than DOWN_AFTER_MS old, since the
   * replica may just be busy.
   */
  private describeFailure(error: unknown): string | null {
    this.tokenRejected = ConnectError.from(error).code === Code.Unauthenticated
    if (this.tokenRejected)
      return `the replica at ${this.url} uses a different network key; set --network-key-file to that key`
    return performance.now() - this.lastSeenMs < DOWN_AFTER_MS
      ? null
      : `no response from the replica's control API at ${this.url}`
  }
}

/**
 * Extracts the state from a status response. Returns an error message if the replica is not a cluster member.
 */
function stateOf({
  name,
  raft,
  bootstrapPendingReason,
  udpPort,
  httpPort,
  hosts,
  lsd,
}: StatusResponse): ReplicaState | string {
  if (raft === undefined) return `the replica is not a cluster member yet: ${bootstrapPendingReason}`
  if (raft.removed !== '') return `the replica was removed from its cluster: ${raft.removed}`
  const { clusterId, role, leaderName: leader } = raft
  const members = raft.members.map((member) => member.name).sort()
  const number = raft.members.find(({ id }) => id === raft.memberId)?.number ?? 0
  return {
    name,
    clusterId,
    isLeader: role === Role.LEADER,
    leader,
    members,
    number,
    udpPort,
    httpPort,
    hosts,
    lsd,
  }
}
