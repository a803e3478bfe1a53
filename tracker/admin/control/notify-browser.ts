// Handler for NotifyBrowser, which validates a browser's Web Push subscription and registers it for a set of
// swarms.

import { Code, ConnectError } from '@connectrpc/connect'
import { INFO_HASH_BYTES } from '@skep/wire/bittorrent/info-hash.ts'
import type { NotifyBrowserRequest } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { Notices } from '../../notices/notices.ts'

export function notifyBrowser(
  notices: Pick<Notices, 'keys' | 'tell'>,
  { endpoint, p256dh, auth, swarms }: NotifyBrowserRequest,
): { publicKey: string } {
  const { publicKey } = notices.keys
  if (endpoint === '') return { publicKey }
  if (!/^[\w-]{87}=?$/.test(p256dh) || !/^[\w-]{22}(==)?$/.test(auth) || endpoint.length > 2048)
    throw new ConnectError('p256dh and auth must be those of a PushSubscription', Code.InvalidArgument)
  if (swarms.some(({ infoHash }) => infoHash.length !== INFO_HASH_BYTES))
    throw new ConnectError(`each info_hash must have ${INFO_HASH_BYTES} bytes`, Code.InvalidArgument)
  try {
    notices.tell(
      { endpoint, keys: { p256dh, auth } },
      swarms.map(({ infoHash, name }) => ({ infoHash: infoHash.toHex(), name })),
    )
  } catch (error) {
    throw new ConnectError((error as Error).message, Code.InvalidArgument)
  }
  return { publicKey }
}
