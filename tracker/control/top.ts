// Who asks most, as the control API tells it. Refuses: more than the sample knows (budget/talkers.ts).

import type { MessageInitShape } from '@bufbuild/protobuf'
import { Fate, type TopResponseSchema } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { DENIED, HELD, networkOf, type Talker, talkersOf } from '../budget/talkers.ts'
import type { NamedPeer, NamedPeers } from '../http/named.ts'

export type Top = ReturnType<typeof talkersOf> & { readonly named: NamedPeer[] }

export const topOf = (talkers: readonly SharedArrayBuffer[], named: NamedPeers, nowMs: number): Top => ({
  ...talkersOf(talkers, nowMs),
  named: named.list(nowMs),
})

const FATES: Readonly<Record<number, Fate>> = { [HELD]: Fate.HELD, [DENIED]: Fate.DENIED }

export function topMessage({ networks, torrents, named }: Top): MessageInitShape<typeof TopResponseSchema> {
  const told = (talker: Talker, name: string) => ({
    name,
    perSecond: talker.perSecond,
    share: talker.share,
    fate: FATES[talker.fate] ?? Fate.SERVED,
  })
  return {
    named,
    networks: networks.map((talker) => told(talker, networkOf(talker))),
    torrents: torrents.map((talker) => told(talker, Buffer.from(talker.bytes).toString('hex'))),
  }
}
