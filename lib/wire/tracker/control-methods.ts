// The table of the control API's methods: who may call each, whether it is audited, which replica serves it,
// and what it deletes for good. It does not compile if a method of cluster.proto is missing.

import type { MessageJsonType, MessageShape } from '@bufbuild/protobuf'
import { formatCount } from '../format.ts'
import type {
  ChangePreview,
  ChangePreviewJson,
  Cluster,
  StagePasskeysRequestJson,
} from '../proto/gen/skep/cluster/v1/cluster_pb.js'

/** Roles in ascending order. Each includes the permissions of the previous ones. */
export const ROLES_ASCENDING = ['reader', 'operator', 'admin'] as const
export type Role = (typeof ROLES_ASCENDING)[number]

type Methods = typeof Cluster.method
export type ControlMethod = Capitalize<keyof Methods>
export type MethodOf<M extends ControlMethod> = Methods[Uncapitalize<M> & keyof Methods]
export type Counts = Required<ChangePreviewJson>

/** Which replica serves a call. Only unary calls are passed on. */
type Route =
  /** The replica that receives it. */
  | 'local'
  /** The leader of the shard that owns the request's info_hash, or else of the receiving replica's shard. */
  | 'leader'
  /** The leader of shard 0. */
  | 'shard 0'
  /** The leader of shard 0, which then waits for the other shards. The call fails if one is late. */
  | 'all shards'
  /** Like `all shards`, but a late shard fails no call that only adds credentials. */
  | 'new credential'

/** What a call can delete, and the condition under which it does. */
type Losses<Request> = { readonly [L in Loss]?: (request: Request, counts: Counts) => boolean }

type MethodRule<Request = never> = {
  readonly role: Role
  /** True if the call is written to the audit log. */
  readonly isAudited: boolean
  readonly route: Route
  readonly losses: Losses<Request>
}

/** A method whose response has a `ChangePreview` must say so, because `dryRun` then only previews. */
type PreviewRule<M extends ControlMethod> =
  Required<MessageShape<MethodOf<M>['output']>> extends { preview: ChangePreview | undefined }
    ? { hasPreview: true }
    : { hasPreview?: never }

/** The English text of each kind of loss. */
export const LOSS_MESSAGES = {
  entries: ({ deletedEntries }: Counts) =>
    `This deletes ${formatCount(deletedEntries, 'entry', 'entries')} of the list.`,
  swarm: ({ peers }: Counts) =>
    `This deletes the swarm's name, its completed count and ${formatCount(peers, 'peer')}.`,
  lowerCounts: () => 'This deletes each completed count that is lower than the imported one.',
  allSwarms: () => 'This deletes all peers, names and completed counts that the backup does not have.',
  passkey: () => 'This deletes the passkey with its totals, rules and peers.',
  secret: () => "This deletes the user's old URLs and peers. The totals and rules stay.",
  peersOutsideRules: () => 'This deletes the peers that break the new rules, until they may announce again.',
  signingKey: () =>
    'This deletes the previous signing key, so URLs from before the last rotation stop working.',
  clientKey: () => 'This deletes the client key with its totals and peers.',
  token: () => 'This deletes the token and closes its connections.',
  member: () => 'This deletes the membership. The replica can rejoin only with an empty data directory.',
  replicaData: () => "This deletes the replica's log and snapshots.",
  shardData: () =>
    'This deletes the swarms of these shards, and their part of the passkey totals and the feed.',
}
export type Loss = keyof typeof LOSS_MESSAGES

type ImportRequest = Pick<StagePasskeysRequestJson, 'rows' | 'columns'>
const IMPORT_LOSSES = {
  secret: ({ rows = [], columns = [] }: ImportRequest) =>
    [...rows, ...columns].some(({ replace }) => replace),
  peersOutsideRules: ({ rows = [], columns = [] }: ImportRequest) =>
    rows.some((row) => row.maxPeers || row.canDownload === false) ||
    columns.some((each) => each.maxPeers?.some((limit) => limit > 0) || each.canDownload?.includes(0)),
}

export const CONTROL_METHODS: {
  readonly [M in ControlMethod]: MethodRule<MessageJsonType<MethodOf<M>['input']>> & PreviewRule<M>
} = {
  Status: query('reader'),
  Watch: query('reader'),
  Events: query('reader'),
  History: query('reader'),
  GetSettings: query('reader'),
  GetConfiguration: query('reader'),
  GetAccess: query('reader'),
  ListPasskeys: query('reader'),
  ExportPasskeys: query('reader'),
  ListKeys: query('reader'),
  ReadTransfers: query('reader'),
  ListSessions: query('reader'),
  ListShards: query('reader'),
  LocateTorrent: query('reader'),

  // It reveals the busiest client networks and torrents.
  Top: query('operator'),
  ChangeSettings: { ...audited('operator', 'all shards'), hasPreview: true },
  ChangeAccess: {
    ...audited('operator', 'all shards', { entries: (_, { deletedEntries }) => deletedEntries > 0 }),
    hasPreview: true,
  },
  DeleteSwarm: {
    ...audited('operator', 'leader', { swarm: (_, { swarms }) => swarms > 0 }),
    hasPreview: true,
  },
  // leader-forwarding.ts divides it among the shards.
  ImportCompletions: audited('operator', 'leader', { lowerCounts: always }),
  ChangeHybridPairs: audited('operator', 'all shards'),
  Snapshot: audited('operator', 'local'),
  // A backup contains all peers.
  SaveSnapshot: audited('operator', 'local'),
  // The operator repeats it every minute, and it changes nothing that is stored.
  ReportBackup: query('admin'),
  Drain: audited('operator', 'local'),
  TransferLeadership: audited('operator', 'leader'),
  // It returns the secret passkey.
  GetPasskey: audited('operator', 'local'),
  AddPasskey: audited('operator', 'new credential'),
  ImportPasskeys: audited('operator', 'new credential', IMPORT_LOSSES),
  // Staged rows have no effect until the audited ImportPasskeys call.
  StagePasskeys: { ...audited('operator', 'shard 0', IMPORT_LOSSES), isAudited: false },
  RevokePasskey: audited('operator', 'all shards', { passkey: always }),
  ResetPasskey: audited('operator', 'all shards', { secret: always }),
  RotatePasskeyKey: audited('operator', 'all shards', { signingKey: always }),
  AddKey: audited('operator', 'new credential'),
  RevokeKey: audited('operator', 'all shards', { clientKey: always }),

  PromoteMembers: audited('admin', 'leader'),
  DemoteMembers: audited('admin', 'leader'),
  RemoveMember: audited('admin', 'leader', { member: always }),
  AddShards: audited('admin', 'local'),
  RemoveShards: audited('admin', 'local', { shardData: ({ force }) => force === true }),
  RebalanceShards: audited('admin', 'local'),
  CancelMigrations: audited('admin', 'local'),
  RestoreSwarms: audited('admin', 'local', { allSwarms: ({ dryRun }) => !dryRun }),
  InjectFault: audited('admin', 'local'),
  Stop: audited('admin', 'local', { replicaData: ({ purge }) => purge === true }),
  Start: audited('admin', 'local'),
  ChangeConfiguration: audited('admin', 'local'),
  ListTokens: query('admin'),
  AddToken: audited('admin', 'new credential'),
  RevokeToken: audited('admin', 'all shards', { token: always }),
}

/** Returns the rule for a method such as `{ name: 'Status' }`, or undefined for an unknown one. */
export function methodRuleOf({ name }: { readonly name: string }): MethodRule | undefined {
  return CONTROL_METHODS[name as ControlMethod]
}

/** Returns the rule of a call that changes nothing and reveals no secret. */
function query(role: Role) {
  return { ...audited(role, 'local'), isAudited: false }
}

function audited<Request>(role: Role, route: Route, losses: Losses<Request> = {}) {
  return { role, isAudited: true, route, losses }
}

function always(): boolean {
  return true
}
