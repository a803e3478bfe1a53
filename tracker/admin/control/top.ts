// Converts the sampled top clients and torrents (ratelimit/top-talkers.ts) to a control API response.

import type { MessageInitShape } from '@bufbuild/protobuf'
import { Action, type TopResponseSchema } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import {
  formatTalkerNetwork,
  readTopTalkers,
  type TalkerAction,
  type TopTalker,
} from '../../announce/ratelimit/top-talkers.ts'
import type { NamedPeer, NamedPeers } from '../../frontend/rpc/peer-names.ts'

export type TopTalkersReport = ReturnType<typeof readTopTalkers> & { readonly named: NamedPeer[] }

export function topTalkersReportOf(
  talkers: readonly SharedArrayBuffer[],
  named: NamedPeers,
  nowMs: number,
): TopTalkersReport {
  return {
    ...readTopTalkers(talkers, nowMs),
    named: named.list(nowMs),
  }
}

const PROTO_ACTION_BY_LIMITER_ACTION: Readonly<Record<TalkerAction, Action>> = {
  served: Action.SERVED,
  'rate limited': Action.RATE_LIMITED,
  denied: Action.DENIED,
}

export function toTopResponse({
  networks,
  torrents,
  named,
}: TopTalkersReport): MessageInitShape<typeof TopResponseSchema> {
  const entryOf = (talker: TopTalker, name: string) => ({
    name,
    perSecond: talker.requestsPerSecond,
    share: talker.trafficShare,
    action: PROTO_ACTION_BY_LIMITER_ACTION[talker.action],
  })
  return {
    named,
    networks: networks.map((talker) => entryOf(talker, formatTalkerNetwork(talker))),
    torrents: torrents.map((talker) => entryOf(talker, Buffer.from(talker.prefixOrInfoHash).toString('hex'))),
  }
}
