// Converts the replicated settings to and from control API messages, which use enums where the table uses
// strings.

import type { MessageInitShape } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import {
  AllowPrivate,
  type ChangeSettingsRequest,
  Publishers,
  type SettingsSchema,
  TicketMode,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { Settings } from '../swarm/settings.ts'

/** API enum values for the settings that are strings internally. */
const ENUM_VALUES = {
  allowPrivate: { auto: AllowPrivate.AUTO, on: AllowPrivate.ON, off: AllowPrivate.OFF },
  publish: { anyone: Publishers.ANYONE, token: Publishers.TOKEN, nobody: Publishers.NOBODY },
  tickets: { off: TicketMode.OFF, optional: TicketMode.OPTIONAL, required: TicketMode.REQUIRED },
} as const

/** Returns a setting's value in its API representation. */
export const settingApiValue = (key: keyof Settings, value: unknown): unknown =>
  key === 'allowPrivate' || key === 'publish' || key === 'tickets'
    ? (ENUM_VALUES[key] as Record<string, number>)[value as string]
    : value

export const settingsMessage = (settings: Settings) =>
  ({
    ...settings,
    allowPrivate: ENUM_VALUES.allowPrivate[settings.allowPrivate],
    publish: ENUM_VALUES.publish[settings.publish],
    tickets: ENUM_VALUES.tickets[settings.tickets],
  }) satisfies MessageInitShape<typeof SettingsSchema>

/** Returns the settings that a request changes. Throws `ConnectError` for an unknown enum value. */
export function settingsChange({
  allowPrivate,
  publish,
  tickets,
  ...request
}: ChangeSettingsRequest): Partial<Settings> {
  const { intervalSeconds, intervalMaxSeconds, numwantDefault, numwantMax, lsd } = request
  return {
    ...(intervalSeconds !== undefined && { intervalSeconds }),
    ...(intervalMaxSeconds !== undefined && { intervalMaxSeconds }),
    ...(numwantDefault !== undefined && { numwantDefault }),
    ...(numwantMax !== undefined && { numwantMax }),
    ...(lsd !== undefined && { lsd }),
    ...(allowPrivate !== undefined && { allowPrivate: enumName('allowPrivate', allowPrivate) }),
    ...(publish !== undefined && { publish: enumName('publish', publish) }),
    ...(tickets !== undefined && { tickets: enumName('tickets', tickets) }),
  }
}

/** Returns the string for an enum value. Throws `ConnectError` if it is unknown. */
function enumName<K extends keyof typeof ENUM_VALUES>(key: K, value: number): Settings[K] {
  const named = Object.entries(ENUM_VALUES[key]).find(([, each]) => each === value)?.[0]
  if (named !== undefined) return named as Settings[K]
  const allowed = Object.keys(ENUM_VALUES[key]).join(', ')
  throw new ConnectError(`${key} must be one of ${allowed}`, Code.InvalidArgument)
}
