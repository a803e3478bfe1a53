// Says what a call of the control API rejects, and what it deletes for good. `skep ctl` and the web UI warn
// with this before a call. Any other change can be taken back, which tracker/test/take-back/ checks.

import { formatCount } from '../format.ts'
import { keysOf } from '../objects.ts'
import type { ChangeAccessRequestJson, ChangePreviewJson } from '../proto/gen/skep/cluster/v1/cluster_pb.js'
import {
  CONTROL_METHODS,
  type ControlMethod,
  type Counts,
  LOSS_MESSAGES,
  type Loss,
} from './control-methods.ts'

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

/**
 * Returns the sentences that say what a call rejects and deletes. They are none for a harmless call.
 * `request` is in its JSON form, and `preview` is from its dry run.
 */
export function describeConsequences(
  method: ControlMethod,
  request: object,
  preview?: ChangePreviewJson,
  messages = CONSEQUENCE_MESSAGES,
): string[] {
  const counts = {
    swarms: 0,
    peers: 0,
    deletedEntries: 0,
    incomplete: false,
    uncheckedBrowsers: 0,
    ...preview,
  }
  const losses = CONTROL_METHODS[method].losses as Record<Loss, (request: object, counts: Counts) => boolean>
  const isTorrentList =
    method === 'ChangeAccess' && (request as ChangeAccessRequestJson).list !== 'ACCESS_LIST_NETWORKS'
  const rejects = isTorrentList ? messages.rejectsSwarms : messages.rejectsPeers
  return [
    ...(counts.swarms > 0 && method !== 'DeleteSwarm' ? [rejects(counts)] : []),
    ...(counts.uncheckedBrowsers > 0 ? [messages.mayRejectBrowsers(counts)] : []),
    ...keysOf(losses)
      .filter((loss) => losses[loss](request, counts))
      .map((loss) => messages.losses[loss](counts)),
    ...(counts.incomplete ? [messages.incomplete] : []),
  ]
}
