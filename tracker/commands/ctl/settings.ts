// Implements `skep ctl settings`, which shows and changes the replicated cluster settings.

import type { MessageInitShape } from '@bufbuild/protobuf'
import { UsageError } from '@skep/runtime/command.ts'
import { parseChoice } from '@skep/runtime/options/arguments.ts'
import { countOption, SWITCH } from '@skep/runtime/options/values.ts'
import { formatSuggestion } from '@skep/runtime/suggest.ts'
import { formatCount } from '@skep/wire/format.ts'
import { keysOf } from '@skep/wire/objects.ts'
import {
  type ChangeSettingsRequestSchema,
  PasskeyMode,
  SettingsSchema,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import * as v from 'valibot'
import { settingToProtoValue } from '../../admin/control/settings.ts'
import { OPTIONS } from '../../config/options.ts'
import type { Settings } from '../../swarm/table/settings.ts'
import { SETTING_LIMITS } from '../../swarm/table/settings.ts'
import { YES_OPTION } from './confirmation.ts'
import { formatSettingsTable, protoJson } from './format.ts'
import { fetchAllClientKeys } from './pagination.ts'
import type { CtlContext, CtlSubcommand } from './subcommand.ts'

export const SETTINGS_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'settings',
    summary: 'Show or change the cluster settings.',
    args: [
      ['[action]', 'get or set', 'get'],
      [
        '[name=value...]',
        "such as interval=20m, passkeys=required or allow-origins=https://example.org, which stops other sites' pages but not programs",
      ],
    ],
    options: [YES_OPTION],
    run: runSettings,
  },
]

/** Maps the flag name of each cluster setting to its configuration key. */
const CONFIG_KEY_BY_SETTING_NAME = {
  interval: 'intervalSeconds',
  'interval-max': 'intervalMaxSeconds',
  'numwant-default': 'numwantDefault',
  'numwant-max': 'numwantMax',
  'allow-private-ips': 'allowPrivate',
  publish: 'publish',
  passkeys: 'passkeys',
  presence: 'presence',
  'hide-own-peers': 'hideOwnPeers',
  'allow-clients': 'allowClients',
  'deny-clients': 'denyClients',
  'allow-origins': 'allowOrigins',
} as const

const SETTING_NAMES = keysOf(CONFIG_KEY_BY_SETTING_NAME)

async function runSettings(
  { client, printToStderr, printResult }: CtlContext,
  action = 'get',
  ...args: string[]
): Promise<void> {
  parseChoice('settings', action, ['get', 'set'])
  if (action === 'set' && args.length === 0)
    throw new UsageError('settings set needs name=value, such as interval=20m')
  if (action === 'get' && args.length > 0) throw new UsageError('settings get takes no arguments')
  const { settings: current } =
    action === 'get' ? await client.getSettings({}) : await client.changeSettings(parseSettings(args))
  printResult(protoJson(SettingsSchema, current!), formatSettingsTable(current!))
  if (action === 'get' || current?.passkeys !== PasskeyMode.REQUIRED) return
  const { passkeys, nextPageToken } = await client.listPasskeys({})
  const keys = await fetchAllClientKeys(client)
  printToStderr(
    passkeys.length === 0
      ? `no passkeys exist yet, so the tracker serves only ${formatCount(keys.length, 'agent')} with a client key; ` +
          'create a passkey with skep ctl passkeys add NAME'
      : `clients without a passkey or client key are now rejected; the cluster has ${nextPageToken === '' ? '' : 'more than '}${formatCount(passkeys.length, 'passkey')} and ${formatCount(keys.length, 'client key')}`,
  )
}

/** Parses `name=value` arguments. Throws `UsageError` for an unknown name or an out-of-range value. */
function parseSettings(args: readonly string[]): MessageInitShape<typeof ChangeSettingsRequestSchema> {
  const change: Record<string, unknown> = {}
  for (const arg of args) {
    const equals = arg.indexOf('=')
    const name = equals < 0 ? arg : arg.slice(0, equals)
    const key = CONFIG_KEY_BY_SETTING_NAME[name as keyof typeof CONFIG_KEY_BY_SETTING_NAME]
    if (!Object.hasOwn(CONFIG_KEY_BY_SETTING_NAME, name))
      throw new UsageError(
        `unknown setting ${name}${formatSuggestion(name, SETTING_NAMES)}; the settings are ${SETTING_NAMES.join(', ')}`,
      )
    const { limits, schema } = valueTypeOf(key)
    if (equals < 0) throw new UsageError(`${name} needs a value: ${name}=..., ${limits}`)
    const { success, output } = v.safeParse(schema, arg.slice(equals + 1))
    if (!success) throw new UsageError(`${arg}: ${name} must be ${limits}`)
    change[key === 'allowPrivate' ? 'allowPrivateIps' : key] = settingToProtoValue(key, output)
  }
  return change
}

function valueTypeOf(key: keyof Settings): { limits: string; schema: v.GenericSchema } {
  if (key === 'numwantDefault' || key === 'numwantMax') return countOption('peers', ...SETTING_LIMITS[key]!)
  if (key === 'presence' || key === 'hideOwnPeers') return SWITCH
  if (key === 'allowClients' || key === 'denyClients')
    return { limits: 'peer ID prefixes such as -qB,-TR4, or nothing to remove the list', schema: v.string() }
  if (key === 'allowOrigins')
    return {
      limits:
        "origins such as https://example.org,https://*.example.org, or nothing to remove the list; it stops other sites' pages, not programs",
      schema: v.string(),
    }
  return OPTIONS[key].type
}
