// Converts the sampled top clients and torrents (ratelimit/top-talkers.ts) to a control API response.

import type { MessageInitShape } from '@bufbuild/protobuf'
import { Action, type TopResponseSchema } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { NamedPeer, NamedPeers } from '../../frontend/rpc/peer-names.ts'
import {
  DENIED,
  formatTalkerNetwork,
  RATE_LIMITED,
  readTopTalkers,
  type Talker,
} from '../../ratelimit/top-talkers.ts'

export type TopTalkersReport = ReturnType<typeof readTopTalkers> & { readonly named: NamedPeer[] }

export const topOf = (
  talkers: readonly SharedArrayBuffer[],
  named: NamedPeers,
  nowMs: number,
): TopTalkersReport => ({
  ...readTopTalkers(talkers, nowMs),
  named: named.list(nowMs),
})

const ACTIONS: Readonly<Record<number, Action>> = {
  [RATE_LIMITED]: Action.RATE_LIMITED,
  [DENIED]: Action.DENIED,
}

export function topMessage({
  networks,
  torrents,
  named,
}: TopTalkersReport): MessageInitShape<typeof TopResponseSchema> {
  const entryOf = (talker: Talker, name: string) => ({
    name,
    perSecond: talker.perSecond,
    share: talker.share,
    action: ACTIONS[talker.action] ?? Action.SERVED,
  })
  return {
    named,
    networks: networks.map((talker) => entryOf(talker, formatTalkerNetwork(talker))),
    torrents: torrents.map((talker) => entryOf(talker, Buffer.from(talker.bytes).toString('hex'))),
  }
}
