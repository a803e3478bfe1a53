// Implements `skep ctl token`. The `read` and `control` tokens are derived from the network key without
// contacting a replica. Named tokens have a role, are issued and revoked by the cluster, and are shown only
// once.

import { UsageError } from '@skep/cli/command.ts'
import { formatSuggestion } from '@skep/cli/suggest.ts'
import { sanitizeForTerminal } from '@skep/cli/terminal/screen.ts'
import type { Token, TokenRole } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { ROLES, type Role } from '../../admin/auth/roles.ts'
import { TOKEN_ROLES } from '../../admin/control/credential-handlers.ts'
import { controlToken, listingToken, networkKeyPath, readNetworkKeys } from '../../admin/keys/network-key.ts'
import { formatColumns } from './common/format.ts'
import { EXPIRES_OPTION, formatExpiry, isoTime, parseLifetime } from './common/lifetime.ts'
import type { CtlContext, CtlSubcommand } from './common/subcommand.ts'
import { withNameSuggestion } from './common/suggestions.ts'

/** Tokens that are derived from the network key. */
const DERIVED_TOKENS: { readonly [what: string]: (networkKey: string) => string } = {
  read: listingToken,
  control: controlToken,
}
const ACTIONS = [...Object.keys(DERIVED_TOKENS), 'list', 'add', 'revoke']

export const TOKEN_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'token',
    summary: 'Print or manage control API tokens.',
    positionals: [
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
        'allow settings, passkeys, snapshots and draining',
      ],
      ['skep ctl status --token-file ada.token', 'use a token'],
      ['skep ctl token revoke ada', 'revoke a token and close its connections'],
    ],
    offline: ([action = 'read']) => action in DERIVED_TOKENS,
    run: runToken,
  },
]

async function runToken(context: CtlContext, action = 'read', name?: string): Promise<undefined> {
  const { client, json, options, print, note } = context
  if (!ACTIONS.includes(action))
    throw new UsageError(
      `token ${action}: expected read, control, list, add or revoke${formatSuggestion(action, ACTIONS)}`,
    )
  const named = action === 'add' || action === 'revoke'
  if (named !== (name !== undefined))
    throw new UsageError(named ? `token ${action} needs a name` : `token ${action} takes no name`)
  if (action in DERIVED_TOKENS) await printDerivedToken(context, DERIVED_TOKENS[action]!)
  else if (action === 'list') {
    const { tokens } = await client.listTokens({})
    if (json) print(JSON.stringify(tokens.map(tokenJson), null, 2))
    else if (tokens.length === 0) note('no named tokens; create one with skep ctl token add NAME')
    else print(formatColumns(['name', 'role', 'expires', 'created'], tokens.map(tokenTableRow)))
  } else if (action === 'add') {
    const request = {
      name: name!,
      role: parseRole(options.role),
      lifetimeSeconds: parseLifetime(options.expires),
    }
    const { token: added, text } = await client.addToken(request)
    print(json ? JSON.stringify({ ...tokenJson(added!), token: text }, null, 2) : text)
    note('this token is shown only once, because the cluster stores only its hash')
  } else {
    await client.revokeToken({ name: name! }).catch(async (error: unknown) => {
      throw await withNameSuggestion(error, name!, async () => (await client.listTokens({})).tokens)
    })
    print(json ? '{}' : `revoked token ${sanitizeForTerminal(name!)}`)
  }
  return
}

async function printDerivedToken(
  { configured, json, print }: CtlContext,
  deriveToken: (networkKey: string) => string,
): Promise<void> {
  const { dataDir, networkKeyFile } = configured.config
  const { keys } = await readNetworkKeys(networkKeyPath(dataDir, networkKeyFile))
  print(json ? JSON.stringify({ token: deriveToken(keys[0]!) }) : deriveToken(keys[0]!))
}

function parseRole(provided: unknown = 'reader'): TokenRole {
  const role = ROLES.find((each) => each === provided)
  if (role !== undefined) return TOKEN_ROLES[role]
  throw new UsageError(
    `--role ${provided}: expected reader, operator or admin${formatSuggestion(String(provided), ROLES)}`,
  )
}

const roleName = (role: TokenRole): Role | '?' => ROLES.find((each) => TOKEN_ROLES[each] === role) ?? '?'

const tokenTableRow = ({ name, role, expiresAt, createdAt }: Token): string[] => [
  sanitizeForTerminal(name),
  roleName(role),
  formatExpiry(expiresAt),
  isoTime(createdAt)!.slice(0, 10),
]

const tokenJson = ({ name, role, expiresAt, createdAt }: Token): object => ({
  name,
  role: roleName(role),
  expiresAt: isoTime(expiresAt),
  createdAt: isoTime(createdAt),
})
