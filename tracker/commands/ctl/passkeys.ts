// Implements `skep ctl passkeys`, which manages passkeys: personal announce URLs that work with unmodified
// clients. It lists them with their usage, and adds, shows, revokes and rotates them. The cluster generates
// the passkeys, unless they are imported (commands/ctl/passkey-import.ts).

import { ExitError, UsageError } from '@skep/runtime/command.ts'
import { parseArgument, parseChoice, wholeNumberBetween } from '@skep/runtime/options/arguments.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { readInfoHash } from '@skep/wire/bittorrent/info-hash.ts'
import { PasskeyMode } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { PASSKEY_PLACEHOLDER } from '@skep/wire/tracker/public-urls.ts'
import { announcePortsOf, clusterAnnounceTiers, clusterUrlsOf } from '../../admin/control/endpoints.ts'
import { YES_OPTION } from './confirmation.ts'
import { EXPIRES_OPTION, parseLifetimeSeconds } from './lifetime.ts'
import { fetchFirstPasskeys } from './pagination.ts'
import { listPasskeys, PASSKEY_SORT_KEYS, passkeyJson } from './passkey-list.ts'
import type { CtlContext, CtlSubcommand } from './subcommand.ts'
import { suggestClosestName } from './suggestions.ts'
import { FEED_OPTIONS, printSessions, printTransferFeed } from './transfer-feed.ts'

const PASSKEYS_SUBCOMMAND_ACTIONS = [
  'list',
  'add',
  'import',
  'show',
  'reset',
  'revoke',
  'rotate',
  'feed',
  'sessions',
] as const

export const PASSKEY_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'passkeys',
    summary: 'Manage passkeys, the personal announce URLs of a private tracker.',
    args: [
      [
        '[action]',
        'list, add NAME, import FILE, show NAME, reset NAME, revoke NAME, rotate (replace the signing key), feed (print transfers) or sessions (print live clients)',
        'list',
      ],
      [
        '[name]',
        'name of the user, at most 32 bytes; for import, a CSV file with the columns name, passkey and optionally max_peers and can_download, or - for standard input',
      ],
    ],
    options: [
      ['--info-hash <hash>', 'For add: limit the passkey to one torrent (hex, base32 or magnet link).'],
      EXPIRES_OPTION,
      ['--peers <number>', 'For add: maximum number of simultaneous peers per torrent.'],
      ['--replace', 'For import: let a row replace the passkey of its name, which keeps its totals.'],
      ['--reinstate', 'For import: make revoked passkeys valid again, instead of skipping their rows.'],
      ['--dry-run', 'For import: only show how the file is read, without its passkeys.'],
      ['--sort <column>', `For list: sort by ${PASSKEY_SORT_KEYS.join(', ')}. Default: name.`],
      ...FEED_OPTIONS,
      YES_OPTION,
    ],
    examples: [
      ['skep ctl passkeys add ada --expires 30d', 'print new announce URLs for ada'],
      ['skep ctl passkeys import users.csv', "keep another tracker's passkeys valid"],
      ['skep ctl settings set passkeys=required', 'reject clients without a passkey'],
      ['skep ctl passkeys --sort ratio', 'list the lowest share ratios first'],
      ['skep ctl passkeys revoke ada', 'reject the passkey on all replicas'],
      ['skep ctl passkeys feed --json --follow', 'stream transfers per user and torrent, one per line'],
    ],
    isOffline: (_, options) => options.dryRun === true,
    run: runPasskeys,
  },
]

async function runPasskeys(context: CtlContext, action = 'list', name?: string): Promise<void> {
  parseChoice('passkeys', action, PASSKEYS_SUBCOMMAND_ACTIONS)
  const takesNoName = ['list', 'rotate', 'feed', 'sessions'].includes(action)
  if (takesNoName && name !== undefined) throw new UsageError(`passkeys ${action} takes no name`)
  if (!takesNoName && name === undefined)
    throw new UsageError(`passkeys ${action} needs ${action === 'import' ? 'a CSV file' : 'a user name'}`)
  if (action !== 'import' && context.options.dryRun) throw new UsageError('--dry-run applies only to import')
  if (action === 'import') return await (await import('./passkey-import.ts')).importPasskeys(context, name!)
  if (action === 'reset') await context.client.resetPasskey({ name: name! })
  if (action === 'list') await listPasskeys(context)
  else if (action === 'sessions') await printSessions(context)
  else if (action === 'feed') await printTransferFeed(context)
  else if (action === 'rotate') await rotateSigningKey(context)
  else if (action === 'revoke') await revokePasskey(context, name!)
  else return await printPasskeyUrls(context, name!, action === 'add')
}

/** Prints the announce URLs of a new or existing passkey. */
async function printPasskeyUrls(context: CtlContext, name: string, isNew: boolean): Promise<void> {
  const { client, options, printToStderr, printResult } = context
  const { passkey, text } = isNew
    ? await client.addPasskey(addPasskeyRequestOf(name, options))
    : await client.getPasskey({ name }).catch(suggestClosestName(name, () => fetchFirstPasskeys(client)))
  if (passkey?.imported === true)
    throw new ExitError(
      `the passkey of ${sanitizeForTerminal(name)} was imported and is stored hashed, so its URLs cannot be shown; to change it, use passkeys import --replace`,
    )
  const status = await client.status({})
  // The status has no URLs until the HTTP port is open, so derive them here.
  const tiers = clusterUrlsOf(status).passkeyUrls.map((url) => [url.replace(PASSKEY_PLACEHOLDER, text)])
  printResult(
    { ...passkeyJson(passkey!), passkey: text, announce: tiers[0]![0], 'announce-list': tiers },
    tiers.join('\n\n'),
  )
  printToStderr(`keep these URLs private: anyone who has one can announce as ${sanitizeForTerminal(name)}`)
  if (clusterAnnounceTiers(status, announcePortsOf(status)).length === 0)
    printToStderr('replace 127.0.0.1 with the public host name, or start the replica with --public-url')
  else if (tiers.some(([url]) => /\.svc[.:]/.test(url!)))
    printToStderr('URLs with .svc work only inside Kubernetes; set cluster.options.public-url in the chart')
  printToStderr(
    'only Skep and libtorrent-based clients, such as qBittorrent, send a passkey over udp://; other clients need http://',
  )
  if (status.passkeys === PasskeyMode.OFF)
    printToStderr('passkeys are off; enable them with skep ctl settings set passkeys=required (or optional)')
}

function addPasskeyRequestOf(name: string, options: CtlContext['options']) {
  const { infoHash, peers } = options
  const hash = infoHash === undefined ? '' : readInfoHash(infoHash)
  if (hash === null)
    throw new UsageError(`--info-hash ${infoHash}: expected 40 hex digits, 32 base32 digits or a magnet link`)
  const maxPeers = parseArgument('--peers', peers, wholeNumberBetween(0, 0x7fffffff)) ?? 0
  return {
    name,
    infoHash: Buffer.from(hash, 'hex'),
    lifetimeSeconds: parseLifetimeSeconds(options.expires),
    maxPeers,
  }
}

async function revokePasskey({ client, printResult }: CtlContext, name: string): Promise<void> {
  await client.revokePasskey({ name }).catch(suggestClosestName(name, () => fetchFirstPasskeys(client)))
  printResult(
    {},
    `revoked the passkey of ${sanitizeForTerminal(name)}; its peers are removed from their swarms`,
  )
}

async function rotateSigningKey({ client, printToStderr, printResult }: CtlContext): Promise<void> {
  const { generation } = await client.rotatePasskeyKey({})
  printResult({ generation }, `passkeys are now signed with key generation ${generation}`)
  printToStderr(
    'URLs signed with the previous key stay valid until the next rotation, and older URLs are now invalid; ' +
      'print the new URLs with skep ctl passkeys show NAME. Imported passkeys are not affected.',
  )
}
