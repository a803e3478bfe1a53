// Converts the replicated settings to and from control API messages, which use enums where the table uses
// strings.

import type { MessageInitShape } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import {
  AllowPrivateIps,
  type ChangeSettingsRequest,
  PasskeyMode,
  Publishers,
  type SettingsSchema,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { Settings } from '../../swarm/table/settings.ts'

/** API enum values for the settings that are strings internally. */
const PROTO_ENUMS_BY_SETTING = {
  allowPrivate: { auto: AllowPrivateIps.AUTO, on: AllowPrivateIps.ON, off: AllowPrivateIps.OFF },
  publish: { anyone: Publishers.ANYONE, token: Publishers.TOKEN, nobody: Publishers.NOBODY },
  passkeys: { off: PasskeyMode.OFF, optional: PasskeyMode.OPTIONAL, required: PasskeyMode.REQUIRED },
} as const

/** Returns a setting's value in its API representation. */
export function settingToProtoValue(key: keyof Settings, value: unknown): unknown {
  return key === 'allowPrivate' || key === 'publish' || key === 'passkeys'
    ? (PROTO_ENUMS_BY_SETTING[key] as Record<string, number>)[value as string]
    : value
}

export function toSettingsMessage({ allowPrivate, ...settings }: Settings) {
  return {
    ...settings,
    allowPrivateIps: PROTO_ENUMS_BY_SETTING.allowPrivate[allowPrivate],
    publish: PROTO_ENUMS_BY_SETTING.publish[settings.publish],
    passkeys: PROTO_ENUMS_BY_SETTING.passkeys[settings.passkeys],
  } satisfies MessageInitShape<typeof SettingsSchema>
}

/** Returns the settings that a request changes. Throws `ConnectError` for an unknown enum value. */
export function changedSettingsOf(request: ChangeSettingsRequest): Partial<Settings> {
  const { intervalSeconds, intervalMaxSeconds, numwantDefault, numwantMax } = request
  const change = {
    intervalSeconds,
    intervalMaxSeconds,
    numwantDefault,
    numwantMax,
    allowPrivate: settingFromProtoEnum('allowPrivate', request.allowPrivateIps),
    publish: settingFromProtoEnum('publish', request.publish),
    passkeys: settingFromProtoEnum('passkeys', request.passkeys),
    presence: request.presence,
    hideOwnPeers: request.hideOwnPeers,
    allowClients: request.allowClients,
    denyClients: request.denyClients,
    allowOrigins: request.allowOrigins,
  }
  return Object.fromEntries(Object.entries(change).filter(([, value]) => value !== undefined))
}

/** Returns the string for an enum value. Throws `ConnectError` if it is unknown. */
function settingFromProtoEnum(
  key: keyof typeof PROTO_ENUMS_BY_SETTING,
  value: number | undefined,
): string | undefined {
  const named = Object.entries(PROTO_ENUMS_BY_SETTING[key]).find(([, each]) => each === value)?.[0]
  if (named !== undefined || value === undefined) return named
  const allowed = Object.keys(PROTO_ENUMS_BY_SETTING[key]).join(', ')
  throw new ConnectError(`${key} must be one of ${allowed}`, Code.InvalidArgument)
}
