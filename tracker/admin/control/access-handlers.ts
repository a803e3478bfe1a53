// Control API handlers for the access lists. A long list is read in pages and uploaded in parts.

import { randomInt } from 'node:crypto'
import { Code, ConnectError } from '@connectrpc/connect'
import { INFO_HASH_BYTES } from '@skep/wire/bittorrent/info-hash.ts'
import { AccessList, AccessOperation } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { CountSwarms } from '../../shard/api/affected-swarms.ts'
import { ALLOW_LIST, DENY_LIST } from '../../swarm/table/access.ts'
import type { AccessOperation as Operation } from '../../swarm/table/list-operations.ts'
import { type AccessOrNetworkList, DENIED_NETWORKS_LIST } from '../../swarm/table/networks.ts'
import type { ClusterStateEditor } from './changes.ts'
import { assertChangeSucceeded } from './errors.ts'
import type { Handlers } from './handlers.ts'
import { previewListChange } from './list-preview.ts'

/** Maximum number of info_hashes in one response. */
const MAX_ACCESS_PAGE_SIZE = 131_072

const ACCESS_OPERATION_BY_PROTO_ENUM: Readonly<Record<number, Operation>> = {
  [AccessOperation.REPLACE]: 'replace',
  [AccessOperation.ADD]: 'add',
  [AccessOperation.REMOVE]: 'remove',
  [AccessOperation.ON]: 'activate',
  [AccessOperation.OFF]: 'deactivate',
  [AccessOperation.CLEAR]: 'clear',
}
const OPERATIONS_WITH_KEEP_OFF: Readonly<Record<number, Operation>> = {
  [AccessOperation.REPLACE]: 'fill',
  [AccessOperation.ADD]: 'insert',
}

/** Returns the handlers. `editor` throws the client-facing error if the replica is not a member yet. */
export function accessHandlers(editor: () => ClusterStateEditor, countSwarms: CountSwarms) {
  /** The parts of the unfinished upload. Each part changes its ID, so that none can be lost or repeated. */
  let upload = { id: 0, parts: [] as Uint8Array[] }
  return {
    getAccess({ list, pageSize, pageToken, prefix }) {
      if (!/^[\da-f]{0,40}$/i.test(prefix))
        throw new ConnectError('prefix must be at most 40 hex digits', Code.InvalidArgument)
      const number = accessListIdOf(list)
      const { active, revision, entries: totalCount } = editor().accessListSummary(number)
      const size = Math.min(pageSize || MAX_ACCESS_PAGE_SIZE, MAX_ACCESS_PAGE_SIZE)
      return { active, revision, totalCount, ...editor().readAccessList(number, pageToken, size, prefix) }
    },
    async changeAccess({ list, operation, entries, expectedRevision, more, uploadId, keepOff, dryRun }) {
      const number = accessListIdOf(list)
      const named = (keepOff ? OPERATIONS_WITH_KEEP_OFF : ACCESS_OPERATION_BY_PROTO_ENUM)[operation]
      if (named === undefined)
        throw new ConnectError(
          `operation must be ${keepOff ? 'replace or add with keep_off' : 'replace, add, remove, on, off or clear'}`,
          Code.InvalidArgument,
        )
      if ((named === 'deactivate' || named === 'clear') && (entries.length > 0 || uploadId !== 0))
        throw new ConnectError('the operations off and clear take no entries', Code.InvalidArgument)
      if (entries.some((hash) => hash.length !== INFO_HASH_BYTES))
        throw new ConnectError(`each info_hash must have ${INFO_HASH_BYTES} bytes`, Code.InvalidArgument)
      const leaderHint = more || uploadId !== 0 ? await editor().leaderHint() : ''
      if (leaderHint !== '') throw new ConnectError(leaderHint, Code.Unavailable)
      if (uploadId !== 0 && uploadId !== upload.id)
        throw new ConnectError(
          'another upload or a new leader has interrupted this upload; nothing was changed, so try again',
          Code.Aborted,
        )
      const parts = [...(uploadId === 0 ? [] : upload.parts), Buffer.concat(entries)]
      if (dryRun) {
        const preview = await previewListChange(
          editor().store,
          countSwarms,
          number,
          named,
          Buffer.concat(parts),
        )
        return { ...editor().accessListSummary(number), preview }
      }
      if (uploadId !== 0) upload = { id: 0, parts: [] }
      if (more) {
        const count = parts.reduce((sum, { length }) => sum + length / INFO_HASH_BYTES, 0)
        assertChangeSucceeded(editor().checkAccessCapacity(count))
        upload = { id: randomInt(1, 2 ** 31), parts: parts.filter(({ length }) => length > 0) }
        return { uploadId: upload.id }
      }
      assertChangeSucceeded(
        await editor().changeAccessList(number, named, expectedRevision ?? null, Buffer.concat(parts)),
      )
      return editor().accessListSummary(number)
    },
  } satisfies Partial<Handlers>
}

function accessListIdOf(list: AccessList): AccessOrNetworkList {
  if (list === AccessList.ALLOW) return ALLOW_LIST
  if (list === AccessList.DENY) return DENY_LIST
  if (list === AccessList.NETWORKS) return DENIED_NETWORKS_LIST
  throw new ConnectError('list must be allow, deny or networks', Code.InvalidArgument)
}
