// Implements `skep ctl keys`, which manages the client keys that agents use to sign requests to a private
// tracker. A key is shown only once; a lost key must be replaced.

import { UsageError } from '@skep/runtime/command.ts'
import { parseChoice } from '@skep/runtime/options/arguments.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { formatColumns } from '@skep/runtime/terminal/table.ts'
import type { Key } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { YES_OPTION } from './confirmation.ts'
import {
  EXPIRES_OPTION,
  formatExpiry,
  formatLastSeen,
  parseLifetimeSeconds,
  unixSecondsToIsoTime,
} from './lifetime.ts'
import { fetchAllClientKeys } from './pagination.ts'
import type { CtlContext, CtlSubcommand } from './subcommand.ts'
import { suggestClosestName } from './suggestions.ts'

export const KEYS_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'keys',
    summary: 'Manage the client keys with which agents sign requests to a private tracker.',
    args: [
      ['[action]', 'list, add NAME or revoke NAME', 'list'],
      ['[name]', 'name of the agent, at most 32 bytes'],
    ],
    options: [EXPIRES_OPTION, YES_OPTION],
    examples: [
      ['skep ctl keys add seedbox > seedbox.key', 'create a key for skep agent --client-key-file'],
      ['skep ctl keys revoke seedbox', 'reject the key from now on'],
    ],
    run: runKeys,
  },
]

async function runKeys(context: CtlContext, action = 'list', name?: string): Promise<void> {
  const { client, json, options, print, printToStderr, printResult } = context
  parseChoice('keys', action, ['list', 'add', 'revoke'])
  if ((action === 'list') !== (name === undefined))
    throw new UsageError(action === 'list' ? 'keys list takes no name' : `keys ${action} needs a name`)
  if (action === 'list') {
    const all = await fetchAllClientKeys(client)
    if (json) printResult(all.map(keyJson))
    else if (all.length === 0) printToStderr('no client keys; create one with skep ctl keys add NAME')
    else print(formatColumns([['name', 'expires', 'last seen'], ...all.map(keyTableRow)]))
  } else if (action === 'add') {
    const { key, text } = await client.addKey({
      name: name!,
      lifetimeSeconds: parseLifetimeSeconds(options.expires),
    })
    printResult({ ...keyJson(key!), key: text }, text)
    printToStderr(
      'save this line to a file with mode 0600, and pass the file to skep agent --client-key-file',
    )
  } else {
    await client.revokeKey({ name: name! }).catch(suggestClosestName(name!, () => fetchAllClientKeys(client)))
    printResult({}, `revoked client key ${sanitizeForTerminal(name!)}`)
  }
}

function keyTableRow(key: Key): string[] {
  return [sanitizeForTerminal(key.name), formatExpiry(key.expiresAt), formatLastSeen(key)]
}

function keyJson({ name, expiresAt, createdAt, seenSecondsAgo }: Key): object {
  return {
    name,
    expiresAt: unixSecondsToIsoTime(expiresAt),
    createdAt: unixSecondsToIsoTime(createdAt),
    seenSecondsAgo: seenSecondsAgo === undefined ? null : Number(seenSecondsAgo),
  }
}
