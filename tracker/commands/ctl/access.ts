// Implements `skep ctl access`, which shows and changes the cluster's torrent allow list, torrent deny list
// and denied networks. If any entry is invalid, nothing is changed.

import { ExitError, UsageError } from '@skep/runtime/command.ts'
import { readTextFile } from '@skep/runtime/files/user-file.ts'
import { parseArgument, parseChoice, WHOLE_NUMBER } from '@skep/runtime/options/arguments.ts'
import { formatCount } from '@skep/wire/format.ts'
import { formatNetwork } from '@skep/wire/net/network.ts'
import {
  AccessList,
  AccessOperation,
  ChangeAccessResponseSchema,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { MAX_LIST_FILE_BYTES } from '../../admin/access/file.ts'
import {
  INFO_HASH_ENTRY_TYPE,
  type ListEntryType,
  NETWORK_ENTRY_TYPE,
  packEntries,
  parseAccessList,
} from '../../admin/access/info-hash-list.ts'
import { ENTRIES_PER_CALL, uploadListChange } from '../../admin/access/upload.ts'
import { YES_OPTION } from './confirmation.ts'
import { protoJson } from './format.ts'
import type { CtlContext, CtlSubcommand } from './subcommand.ts'

export const ACCESS_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'access',
    summary: 'Show or change the torrent allow list, torrent deny list or network deny list.',
    args: [
      ['<list>', 'allow, deny or networks'],
      ['<action>', 'list, add, remove, replace, on, off (keep the entries) or clear (delete them)'],
      [
        '[info_hash...]',
        'info_hashes (hex, base32 or magnet links) or networks; for replace, a file or - for standard input',
      ],
    ],
    options: [
      [
        '--keep-off',
        'For add and replace: do not turn the list on. Otherwise replace does, and so does the first entry.',
      ],
      ['--revision <number>', 'Apply the change only if the list is at this revision.'],
      YES_OPTION,
    ],
    examples: [
      [
        'skep ctl access allow replace hashes.txt --keep-off',
        'fill the allow list without rejecting anything',
      ],
      ['skep ctl access allow on', 'reject all other torrents, and hide their swarms'],
      ['skep ctl access allow off', 'take that back'],
    ],
    run: runAccessListCommand,
  },
]

const ACCESS_LISTS_BY_NAME: Readonly<Record<string, AccessList>> = {
  allow: AccessList.ALLOW,
  deny: AccessList.DENY,
  networks: AccessList.NETWORKS,
}
const ACCESS_OPERATIONS_BY_NAME: Readonly<Record<string, AccessOperation>> = {
  add: AccessOperation.ADD,
  remove: AccessOperation.REMOVE,
  replace: AccessOperation.REPLACE,
  on: AccessOperation.ON,
  off: AccessOperation.OFF,
  clear: AccessOperation.CLEAR,
}

async function runAccessListCommand(
  context: CtlContext,
  listName: string,
  action: string,
  ...args: string[]
): Promise<void> {
  const { client, options, printResult, printToStderr } = context
  parseChoice('access', listName, Object.keys(ACCESS_LISTS_BY_NAME))
  parseChoice(`access ${listName}`, action, ['list', ...Object.keys(ACCESS_OPERATIONS_BY_NAME)])
  const list = ACCESS_LISTS_BY_NAME[listName]!
  if (action === 'list') return await printList(context, listName)
  const operation = ACCESS_OPERATIONS_BY_NAME[action]!
  const takesEntries = !['on', 'off', 'clear'].includes(action)
  if (!takesEntries && args.length > 0)
    throw new UsageError(`access ... ${action} takes no further arguments`)
  const keepOff = options.keepOff === true
  const isAddition = action === 'add' || action === 'replace'
  if (keepOff && !isAddition) throw new UsageError('--keep-off applies only to add and replace')
  const entryType = list === AccessList.NETWORKS ? NETWORK_ENTRY_TYPE : INFO_HASH_ENTRY_TYPE
  const hashes =
    action === 'replace'
      ? await readEntriesFromFileArg(listName, args, entryType)
      : takesEntries
        ? parseEntryArgs(action, args, entryType)
        : new Uint8Array(0)
  const expectedRevision = parseArgument('--revision', options.revision, WHOLE_NUMBER)
  const change = { list, operation, expectedRevision, keepOff }
  const response = await uploadListChange((request) => client.changeAccess(request), change, hashes)
  printResult(
    protoJson(ChangeAccessResponseSchema, response),
    `${listName} list ${response.active ? 'active' : 'off'}: ${formatCount(response.entries, 'entry', 'entries')}, revision ${response.revision}`,
  )
  if (isAddition && !response.active) {
    const warning = `the list is off, so it rejects nothing; turn it on with skep ctl access ${listName} on`
    // A script that blocks something must not succeed without that effect.
    if (list !== AccessList.ALLOW && !keepOff)
      throw new ExitError(`the entries were added, but ${warning}, or add --keep-off if you intend that`)
    printToStderr(warning)
  }
  if (list === AccessList.ALLOW && response.active && response.entries === 0)
    printToStderr(
      'the list is on and empty, so it rejects every torrent; turn it off with skep ctl access allow off',
    )
}

/** Prints a list in order. A long one is read and printed in parts, by its entries' first digit. */
async function printList({ client, json, print, printListing }: CtlContext, listName: string): Promise<void> {
  const list = ACCESS_LISTS_BY_NAME[listName]!
  const isNetworks = list === AccessList.NETWORKS
  const { active, revision, totalCount } = await client.getAccess({ list, pageSize: 1 })
  const prefixes = isNetworks || totalCount <= ENTRIES_PER_CALL ? [''] : '0123456789abcdef'
  async function* parts(): AsyncGenerator<string[]> {
    for (const prefix of prefixes) {
      const entries: string[] = []
      let pageToken = 0
      do {
        const page = await client.getAccess({ list, prefix, pageToken, pageSize: ENTRIES_PER_CALL })
        for (const entry of page.entries) entries.push(isNetworks ? formatNetwork(entry) : entry.toHex())
        pageToken = page.nextPageToken
      } while (pageToken !== 0)
      yield isNetworks ? entries : entries.sort()
    }
  }
  print(
    json
      ? `{"list":"${listName}","active":${active},"revision":${revision},"${isNetworks ? 'networks' : 'infoHashes'}":`
      : `# ${listName} list ${active ? 'active' : 'off'}, ${formatCount(totalCount, 'entry', 'entries')}, revision ${revision}`,
  )
  await printListing(parts(), { toJson: (entry) => entry, toLines: (entries) => entries })
  if (json) print('}')
}

function parseEntryArgs(action: string, args: readonly string[], entryType: ListEntryType): Uint8Array {
  if (args.length === 0) throw new UsageError(`access ... ${action} needs ${entryType.descriptionForErrors}`)
  const hex = args.flatMap((arg) => {
    const found = entryType.parseToHex(arg)
    if (found.length === 0)
      throw new UsageError(
        entryType === NETWORK_ENTRY_TYPE
          ? `${arg} is not ${entryType.descriptionForErrors}`
          : `${arg} is not an info_hash: expected 40 hex digits, 32 base32 digits or a magnet link`,
      )
    return found
  })
  return packEntries(hex)
}

async function readEntriesFromFileArg(
  listName: string,
  args: readonly string[],
  entryType: ListEntryType,
): Promise<Uint8Array> {
  const [path, ...more] = args
  if (path === undefined || more.length > 0)
    throw new UsageError('access ... replace needs one file, or - for standard input')
  const read = await parseAccessList(await readTextFile(path, MAX_LIST_FILE_BYTES), entryType)
  const name = path === '-' ? 'standard input' : path
  if (!read.ok) throw new UsageError(`${name}: ${read.errors.join('; ')}. Nothing was changed.`)
  // A failed download or query leaves an empty file, which must not lift every restriction.
  if (read.entries.entryCount === 0)
    throw new UsageError(
      `${name} has no entries, so nothing was changed; to empty the list, run skep ctl access ${listName} clear`,
    )
  return read.entries.packedEntries
}
