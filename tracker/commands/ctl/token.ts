// Implements `skep ctl token`. The `read` and `control` tokens are derived from the network key without
// contacting a replica. Named tokens have a role, are issued and revoked by the cluster, and are shown only
// once.

import { UsageError } from '@skep/cli/command.ts'
import { formatSuggestion } from '@skep/cli/suggest.ts'
import { sanitizeForTerminal } from '@skep/cli/terminal/screen.ts'
import type { Token, TokenRole } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { ROLES_ASCENDING, type Role } from '../../admin/auth/roles.ts'
import { PROTO_ROLE_BY_NAME } from '../../admin/control/credential-handlers.ts'
import {
  deriveControlApiToken,
  deriveSwarmListingToken,
  networkKeyPath,
  readNetworkKeys,
} from '../../admin/keys/network-key.ts'
import { formatColumns } from './common/format.ts'
import {
  EXPIRES_OPTION,
  formatExpiry,
  parseLifetimeSeconds,
  unixSecondsToIsoTime,
} from './common/lifetime.ts'
import type { CtlContext, CtlSubcommand } from './common/subcommand.ts'
import { addClosestNameToNotFoundError } from './common/suggestions.ts'

/** Tokens that are derived from the network key. */
const TOKEN_DERIVERS_BY_ACTION: { readonly [what: string]: (networkKey: string) => string } = {
  read: deriveSwarmListingToken,
  control: deriveControlApiToken,
}
const TOKEN_SUBCOMMAND_ACTIONS = [...Object.keys(TOKEN_DERIVERS_BY_ACTION), 'list', 'add', 'revoke']

export const TOKEN_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'token',
    helpSummary: 'Print or manage control API tokens.',
    positionalArgs: [
      [
        '[action]',
        'read (print a token for swarm lists only), control (print an admin token), list, add NAME or revoke NAME',
        'read',
      ],
      ['[name]', 'name of the token, at most 32 bytes'],
    ],
    options: [
      ['--role <reader|operator|admin>', 'For add: the role of the token. Default: reader.'],
      EXPIRES_OPTION,
    ],
    examples: [
      ['skep ctl token add grafana > grafana.token', 'create a read-only token'],
      [
        'skep ctl token add ada --role operator --expires 30d',
        'create a token for settings, passkeys, snapshots and draining',
      ],
      ['skep ctl status --token-file ada.token', 'use a token'],
      ['skep ctl token revoke ada', 'revoke a token and close its connections'],
    ],
    runsWithoutNetworkKey: ([action = 'read']) => action in TOKEN_DERIVERS_BY_ACTION,
    run: runToken,
  },
]

async function runToken(context: CtlContext, action = 'read', name?: string): Promise<undefined> {
  const { client, wantsJson, options, print, printToStderr } = context
  if (!TOKEN_SUBCOMMAND_ACTIONS.includes(action))
    throw new UsageError(
      `token ${action}: expected read, control, list, add or revoke${formatSuggestion(action, TOKEN_SUBCOMMAND_ACTIONS)}`,
    )
  const named = action === 'add' || action === 'revoke'
  if (named !== (name !== undefined))
    throw new UsageError(named ? `token ${action} needs a name` : `token ${action} takes no name`)
  if (action in TOKEN_DERIVERS_BY_ACTION)
    await printTokenFromNetworkKey(context, TOKEN_DERIVERS_BY_ACTION[action]!)
  else if (action === 'list') {
    const { tokens } = await client.listTokens({})
    if (wantsJson) print(JSON.stringify(tokens.map(tokenJson), null, 2))
    else if (tokens.length === 0) printToStderr('no named tokens; create one with skep ctl token add NAME')
    else print(formatColumns(['name', 'role', 'expires', 'created'], tokens.map(tokenTableRow)))
  } else if (action === 'add') {
    const request = {
      name: name!,
      role: parseRole(options.role),
      lifetimeSeconds: parseLifetimeSeconds(options.expires),
    }
    const { token: added, text } = await client.addToken(request)
    print(wantsJson ? JSON.stringify({ ...tokenJson(added!), token: text }, null, 2) : text)
    printToStderr('this token is shown only once, because the cluster stores only its hash')
  } else {
    await client.revokeToken({ name: name! }).catch(async (error: unknown) => {
      throw await addClosestNameToNotFoundError(
        error,
        name!,
        async () => (await client.listTokens({})).tokens,
      )
    })
    print(wantsJson ? '{}' : `revoked token ${sanitizeForTerminal(name!)}`)
  }
  return
}

async function printTokenFromNetworkKey(
  { resolvedConfig, wantsJson, print }: CtlContext,
  deriveToken: (networkKey: string) => string,
): Promise<void> {
  const { dataDir, networkKeyFile } = resolvedConfig.config
  const { keys } = await readNetworkKeys(networkKeyPath(dataDir, networkKeyFile))
  print(wantsJson ? JSON.stringify({ token: deriveToken(keys[0]!) }) : deriveToken(keys[0]!))
}

function parseRole(provided: unknown = 'reader'): TokenRole {
  const role = ROLES_ASCENDING.find((each) => each === provided)
  if (role !== undefined) return PROTO_ROLE_BY_NAME[role]
  throw new UsageError(
    `--role ${provided}: expected reader, operator or admin${formatSuggestion(String(provided), ROLES_ASCENDING)}`,
  )
}

const roleName = (role: TokenRole): Role | '?' =>
  ROLES_ASCENDING.find((each) => PROTO_ROLE_BY_NAME[each] === role) ?? '?'

const tokenTableRow = ({ name, role, expiresAt, createdAt }: Token): string[] => [
  sanitizeForTerminal(name),
  roleName(role),
  formatExpiry(expiresAt),
  unixSecondsToIsoTime(createdAt)!.slice(0, 10),
]

const tokenJson = ({ name, role, expiresAt, createdAt }: Token): object => ({
  name,
  role: roleName(role),
  expiresAt: unixSecondsToIsoTime(expiresAt),
  createdAt: unixSecondsToIsoTime(createdAt),
})
