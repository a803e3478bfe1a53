// What each call of the control API deletes for good, and how to say that. `skep ctl` and the web UI warn
// from this table before a call. Any other change can be taken back, which tracker/test/take-back/ checks.

import type { MessageJsonType } from '@bufbuild/protobuf'
import { formatCount } from '../format.ts'
import { keysOf } from '../objects.ts'
import type {
  ChangeAccessRequestJson,
  ChangePreviewJson,
  Cluster,
  PasskeyRowJson,
} from '../proto/gen/skep/cluster/v1/cluster_pb.js'

type Methods = typeof Cluster.method
export type ControlMethod = Capitalize<keyof Methods>
type RequestOf<M extends ControlMethod> = MessageJsonType<Methods[Uncapitalize<M> & keyof Methods]['input']>
type Counts = Required<ChangePreviewJson>

/** The English text of each kind of loss. */
const LOSS_MESSAGES = {
  entries: ({ deletedEntries }: Counts) =>
    `This deletes ${formatCount(deletedEntries, 'entry', 'entries')} of the list.`,
  swarm: ({ peers }: Counts) =>
    `This deletes the swarm's name, its completed count and ${formatCount(peers, 'peer')}.`,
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

export const CONSEQUENCE_MESSAGES = {
  losses: LOSS_MESSAGES as Readonly<Record<Loss, (counts: Counts) => string>>,
  rejectsSwarms: ({ swarms, peers }: Counts) =>
    `This rejects ${formatCount(swarms, 'live swarm')} with ${formatCount(peers, 'peer')}. ` +
    'Rejected swarms are hidden, and their peers expire as usual. A full table evicts them earlier.',
  rejectsPeers: ({ swarms, peers }: Counts) =>
    `This rejects up to ${formatCount(peers, 'peer')} in ${formatCount(swarms, 'live swarm')}. ` +
    'Browsers leave their swarms within seconds, and other peers expire as usual.',
  mayRejectBrowsers: ({ uncheckedBrowsers }: Counts) =>
    `This may reject up to ${formatCount(uncheckedBrowsers, 'browser peer')}. ` +
    'Origins and addresses of browsers cannot be checked beforehand. Rejected browsers leave within seconds.',
  incomplete: 'Not all shards were counted, so more swarms may be affected.',
}

const FIRST_CLUSTER_VERSION_WITH_PREVIEWS = 10

const NOTHING = {}
type ImportRequest = { readonly rows?: readonly PasskeyRowJson[] }
const IMPORT_LOSSES = {
  secret: ({ rows = [] }: ImportRequest) => rows.some((row) => row.replace),
  peersOutsideRules: ({ rows = [] }: ImportRequest) =>
    rows.some((row) => row.maxPeers || row.canDownload === false),
}

/** For each call, what it can delete, and the condition under which it does. */
export const LOSSES_BY_METHOD: {
  readonly [M in ControlMethod]: { readonly [L in Loss]?: (request: RequestOf<M>, counts: Counts) => boolean }
} = {
  ChangeAccess: { entries: (_, { deletedEntries }) => deletedEntries > 0 },
  DeleteSwarm: { swarm: (_, { swarms }) => swarms > 0 },
  RestoreSwarms: { allSwarms: ({ dryRun }) => !dryRun },
  RevokePasskey: { passkey: always },
  ResetPasskey: { secret: always },
  StagePasskeys: IMPORT_LOSSES,
  ImportPasskeys: IMPORT_LOSSES,
  RotatePasskeyKey: { signingKey: always },
  RevokeKey: { clientKey: always },
  RevokeToken: { token: always },
  RemoveMember: { member: always },
  Stop: { replicaData: ({ purge }) => purge === true },
  RemoveShards: { shardData: ({ force }) => force === true },

  AddKey: NOTHING,
  AddPasskey: NOTHING,
  AddShards: NOTHING,
  AddToken: NOTHING,
  CancelMigrations: NOTHING,
  ChangeConfiguration: NOTHING,
  ChangeHybridPairs: NOTHING,
  ChangeSettings: NOTHING,
  DemoteMembers: NOTHING,
  Drain: NOTHING,
  Events: NOTHING,
  GetAccess: NOTHING,
  GetConfiguration: NOTHING,
  GetPasskey: NOTHING,
  GetSettings: NOTHING,
  History: NOTHING,
  InjectFault: NOTHING,
  ListKeys: NOTHING,
  ListPasskeys: NOTHING,
  ListSessions: NOTHING,
  ListShards: NOTHING,
  ListTokens: NOTHING,
  LocateTorrent: NOTHING,
  PromoteMembers: NOTHING,
  ReadTransfers: NOTHING,
  RebalanceShards: NOTHING,
  SaveSnapshot: NOTHING,
  Snapshot: NOTHING,
  Start: NOTHING,
  Status: NOTHING,
  Top: NOTHING,
  TransferLeadership: NOTHING,
  Watch: NOTHING,
}

/** True if a call returns a ChangePreview when its request has `dryRun`. */
export function hasPreview(
  method: ControlMethod,
): method is 'ChangeSettings' | 'ChangeAccess' | 'DeleteSwarm' {
  return method === 'ChangeSettings' || method === 'ChangeAccess' || method === 'DeleteSwarm'
}

/**
 * True if the replica that sent `status` is known to honor `dryRun` and `keepOff` in those calls. 0.8.0
 * ignores both and makes the change. It also deletes rejected swarms, and its operation OFF does what CLEAR
 * does now. A replica without `raft` is not a member, and refuses every change.
 */
export function supportsPreviews({
  raft,
}: {
  readonly raft?: { clusterVersion: number } | undefined
}): boolean {
  return raft === undefined || raft.clusterVersion >= FIRST_CLUSTER_VERSION_WITH_PREVIEWS
}

/** Returns what a call deletes. `request` is in its JSON form, and `preview` is from its dry run. */
function lossesOf(method: ControlMethod, request: object, preview?: ChangePreviewJson): Loss[] {
  const conditions = LOSSES_BY_METHOD[method] as Record<Loss, (request: object, counts: Counts) => boolean>
  return keysOf(conditions).filter((loss) => conditions[loss](request, countsOf(preview)))
}

/** Returns the sentences that say what a call rejects and deletes. They are none for a harmless call. */
export function describeConsequences(
  method: ControlMethod,
  request: object,
  preview?: ChangePreviewJson,
  messages = CONSEQUENCE_MESSAGES,
): string[] {
  const counts = countsOf(preview)
  const isTorrentList =
    method === 'ChangeAccess' && (request as ChangeAccessRequestJson).list !== 'ACCESS_LIST_NETWORKS'
  const rejects = isTorrentList ? messages.rejectsSwarms : messages.rejectsPeers
  return [
    ...(counts.swarms > 0 && method !== 'DeleteSwarm' ? [rejects(counts)] : []),
    ...(counts.uncheckedBrowsers > 0 ? [messages.mayRejectBrowsers(counts)] : []),
    ...lossesOf(method, request, preview).map((loss) => messages.losses[loss](counts)),
    ...(counts.incomplete ? [messages.incomplete] : []),
  ]
}

function always(): boolean {
  return true
}

function countsOf(preview: ChangePreviewJson | undefined): Counts {
  return { swarms: 0, peers: 0, deletedEntries: 0, incomplete: false, uncheckedBrowsers: 0, ...preview }
}
