// The replicated cluster settings, which are the same on every member. Command-line values only set their
// initial values at bootstrap. Per-machine configuration, such as ports, threads and paths, is in
// config/options.ts.

import {
  ALLOW_PRIVATE_MODES,
  type Control,
  PASSKEY_MODES,
  PUBLISH_MODES,
  SETTINGS,
} from '../records/control.ts'
import {
  findClientListError,
  findOriginListError,
  readClientLists,
  writeClientLists,
} from './client-lists.ts'

export type Settings = {
  /** Announce interval under normal load, in seconds. */
  readonly intervalSeconds: number
  /** Maximum announce interval in seconds. Peers expire after twice this time. */
  readonly intervalMaxSeconds: number
  /** Number of peers returned when a client does not specify numwant. */
  readonly numwantDefault: number
  /** Maximum number of peers in a response. */
  readonly numwantMax: number
  /**
   * Policy for private IP addresses (unrelated to BEP 27). `auto` stores them and returns them only to
   * private clients, `off` rejects them, and `on` treats them like any other address.
   */
  readonly allowPrivate: 'auto' | 'on' | 'off'
  /** Who may publish torrent metadata. */
  readonly publish: 'anyone' | 'token' | 'nobody'
  /**
   * The passkey mode. `off` ignores passkeys, `optional` checks them and accounts their traffic if present,
   * and `required` rejects clients without one.
   */
  readonly passkeys: 'off' | 'optional' | 'required'
  // The remaining settings are absent while they are off or empty.
  /** If true, the feed reports the sessions of passkeys. */
  readonly presence?: boolean
  /** If true, a client does not get the peers of its own passkey. */
  readonly hideOwnPeers?: boolean
  /** Comma-separated peer_id prefixes (client-lists.ts). */
  readonly allowClients?: string
  readonly denyClients?: string
  /** Comma-separated origins of the only web pages that may open WebSockets. */
  readonly allowOrigins?: string
}

export const DEFAULT_SETTINGS: Settings = {
  intervalSeconds: 1800,
  intervalMaxSeconds: 3600,
  numwantDefault: 50,
  numwantMax: 200,
  allowPrivate: 'auto',
  publish: 'anyone',
  passkeys: 'off',
}

/** Valid range of each numeric setting, as [min, max]. */
export const SETTING_LIMITS: { readonly [K in keyof Settings]?: readonly [number, number] } = {
  intervalSeconds: [10, 86_400],
  intervalMaxSeconds: [10, 86_400],
  numwantDefault: [0, 1000],
  numwantMax: [1, 1000],
}

/** Validates the settings. Returns the first error message, or null if they are valid. */
export function validateSettings(settings: Settings): string | null {
  for (const [name, limits] of Object.entries(SETTING_LIMITS)) {
    const value = settings[name as keyof Settings] as number
    const [min, max] = limits
    if (!Number.isInteger(value) || value < min || value > max)
      return `${name} is ${value}: it must be a whole number from ${min} to ${max}`
  }
  if (settings.intervalMaxSeconds < settings.intervalSeconds)
    return `intervalMaxSeconds (${settings.intervalMaxSeconds}) is below intervalSeconds (${settings.intervalSeconds})`
  if (settings.numwantDefault > settings.numwantMax)
    return `numwantDefault (${settings.numwantDefault}) is above numwantMax (${settings.numwantMax})`
  if (!ALLOW_PRIVATE_MODES.includes(settings.allowPrivate)) return 'allowPrivate must be auto, on or off'
  if (!PUBLISH_MODES.includes(settings.publish)) return 'publish must be anyone, token or nobody'
  if (!PASSKEY_MODES.includes(settings.passkeys)) return 'passkeys must be off, optional or required'
  for (const name of ['allowClients', 'denyClients'] as const) {
    const error = findClientListError(settings[name] ?? '')
    if (error !== null) return `${name} ${error}`
  }
  const originsError = findOriginListError(settings.allowOrigins ?? '')
  if (originsError !== null) return `allowOrigins ${originsError}`
  return null
}

export function readSettings(control: Control): Settings {
  const { intervalSeconds, intervalMaxSeconds, numwantDefault, numwantMax, allowPrivate, publish, passkeys } =
    control
  const [allowClients, denyClients, allowOrigins] = readClientLists(control)
  return {
    intervalSeconds,
    intervalMaxSeconds,
    numwantDefault,
    numwantMax,
    allowPrivate,
    publish,
    passkeys,
    ...(control.presence && { presence: true }),
    ...(control.hideOwnPeers && { hideOwnPeers: true }),
    ...(allowClients !== '' && { allowClients }),
    ...(denyClients !== '' && { denyClients }),
    ...(allowOrigins !== '' && { allowOrigins }),
  }
}

export function writeSettings(control: Control, settings: Settings): void {
  writeClientLists(control, [
    settings.allowClients ?? '',
    settings.denyClients ?? '',
    settings.allowOrigins ?? '',
  ])
  for (const name of Object.keys(SETTINGS.fields) as (keyof Settings)[])
    Reflect.set(control, name, settings[name])
}
