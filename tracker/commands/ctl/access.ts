// Implements `skep ctl access`, which shows and changes the cluster's torrent allow list, torrent deny list
// and denied networks. If any entry is invalid, nothing is changed.

import { readFileSync } from 'node:fs'
import { UsageError } from '@skep/cli/command.ts'
import { describeFileError } from '@skep/cli/errors.ts'
import { suggestion } from '@skep/cli/suggest.ts'
import { formatNetwork } from '@skep/wire/net/network.ts'
import { AccessList, AccessOperation } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { counted } from '@skep/wire/format.ts'
import {
  INFO_HASH,
  infoHashes,
  type ListEntryType,
  NETWORK,
  readInfoHashes,
} from '../../admin/access/info-hash-list.ts'
import type { CtlContext, CtlSubcommand } from './common/subcommand.ts'
import { toJson } from './common/format.ts'

export const ACCESS_CALLS: readonly CtlSubcommand[] = [
  {
    name: 'access',
    summary: 'Show or change the torrent allow list, torrent deny list or network deny list.',
    words: [
      ['<list>', 'allow, deny or networks'],
      ['<action>', 'list, add, remove, replace or off'],
      [
        '[info_hash...]',
        'info_hashes (hex, base32 or magnet links) or networks; for replace, a file or - for standard input',
      ],
    ],
    options: [['--revision <number>', 'Apply the change only if the list is at this revision.']],
    run: access,
  },
]

const LISTS: Readonly<Record<string, AccessList>> = {
  allow: AccessList.ALLOW,
  deny: AccessList.DENY,
  networks: AccessList.NETWORKS,
}
const OPERATIONS: Readonly<Record<string, AccessOperation>> = {
  add: AccessOperation.ADD,
  remove: AccessOperation.REMOVE,
  replace: AccessOperation.REPLACE,
  off: AccessOperation.OFF,
}

async function access(
  { client, json, options, print }: CtlContext,
  listName: string,
  action: string,
  ...words: string[]
): Promise<undefined> {
  const list = LISTS[listName]
  if (list === undefined)
    throw new UsageError(
      `access ${listName}: expected allow, deny or networks${suggestion(listName, Object.keys(LISTS))}`,
    )
  if (action === 'list') {
    const response = await client.getAccess({ list })
    const networks = list === AccessList.NETWORKS
    const hashes = response.infoHashes.map((hash) =>
      networks ? formatNetwork(hash) : Buffer.from(hash).toString('hex'),
    )
    if (json)
      return print(
        JSON.stringify(
          {
            ...{ list: listName, active: response.active, revision: response.revision },
            ...(networks ? { networks: hashes } : { infoHashes: hashes }),
          },
          null,
          2,
        ),
      ) as undefined
    print(
      `# ${listName} list ${response.active ? 'active' : 'off'}, ${counted(hashes.length, 'entry', 'entries')}, revision ${response.revision}`,
    )
    for (const hash of hashes) print(hash)
    return
  }
  const operation = OPERATIONS[action]
  if (operation === undefined)
    throw new UsageError(
      `access ${listName} ${action}: expected list, add, remove, replace or off${suggestion(action, ['list', ...Object.keys(OPERATIONS)])}`,
    )
  const of = list === AccessList.NETWORKS ? NETWORK : INFO_HASH
  const hashes =
    action === 'replace'
      ? hashesOfFile(words, of)
      : action === 'off'
        ? none(words)
        : hashesOfWords(action, words, of)
  const revision =
    options.revision === undefined
      ? {}
      : { expectedRevision: wholeNumber('--revision', String(options.revision)) }
  const response = await client.changeAccess({ list, operation, infoHashes: split(hashes), ...revision })
  if (json) print(toJson('access', response))
  else
    print(
      `${listName} list ${response.active ? 'active' : 'off'}: ${counted(response.entries, 'entry', 'entries')}, revision ${response.revision}`,
    )
}

function hashesOfWords(action: string, words: readonly string[], of: ListEntryType): Uint8Array {
  if (words.length === 0) throw new UsageError(`access ... ${action} needs ${of.noun}`)
  const hex = words.map((word) => {
    const hash = of.read(word)
    if (hash === null)
      throw new UsageError(
        of === NETWORK
          ? `${word} is not ${of.noun}`
          : `${word} is not an info_hash: expected 40 hex digits, 32 base32 digits or a magnet link`,
      )
    return hash
  })
  return infoHashes(hex).bytes
}

function hashesOfFile(words: readonly string[], of: ListEntryType): Uint8Array {
  const [path, ...more] = words
  if (path === undefined || more.length > 0)
    throw new UsageError('access ... replace needs one file, or - for standard input')
  let text: string
  try {
    text = readFileSync(path === '-' ? 0 : path, 'utf8')
  } catch (cause) {
    throw new UsageError(`${path}: ${describeFileError(cause)}`, { cause })
  }
  const read = readInfoHashes(text, of)
  if (!read.ok) throw new UsageError(`${path}: ${read.faults.join('; ')}. Nothing was changed.`)
  return read.hashes.bytes
}

function none(words: readonly string[]): Uint8Array {
  if (words.length > 0) throw new UsageError('access ... off takes no further arguments')
  return new Uint8Array(0)
}

const split = (bytes: Uint8Array): Uint8Array<ArrayBuffer>[] =>
  Array.from({ length: bytes.length / 20 }, (_, i) => new Uint8Array(bytes.subarray(i * 20, i * 20 + 20)))

function wholeNumber(what: string, text: string): number {
  if (!/^\d{1,10}$/.test(text)) throw new UsageError(`${what} ${text}: expected a whole number`)
  return Number(text)
}
