// The replicated cluster settings, which are the same on every member. Command-line values only set their
// initial values at bootstrap. Per-machine configuration, such as ports, threads and paths, is in
// config/options.ts.

import { findClientListError, readClientLists, writeClientLists } from './client-lists.ts'
import { CTRL_SETTINGS_OFFSET } from './layout.ts'

/** Control word of the passkey mode (the `passkeys` setting): 0 off, 1 optional, 2 required. */
export const CTRL_PASSKEY_MODE_OFFSET = CTRL_SETTINGS_OFFSET + 7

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
  /** If true, the feed reports the sessions of passkeys. */
  readonly presence?: boolean
  /** If true, a client does not get the peers of its own passkey. */
  readonly hideOwnPeers?: boolean
  /** Comma-separated peer_id prefixes (client-lists.ts). */
  readonly allowClients?: string
  readonly denyClients?: string
}

/** The settings that older releases lack. `readSettings` omits each while it is off or empty. */
export const SITE_SETTINGS = ['presence', 'hideOwnPeers', 'allowClients', 'denyClients'] as const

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

const ALLOW_PRIVATE_IP_MODES = ['auto', 'on', 'off'] as const
const PUBLISH_MODES = ['anyone', 'token', 'nobody'] as const
const PASSKEY_MODES = ['off', 'optional', 'required'] as const

/**
 * Encodes the settings as 32-bit words for shared memory. New settings must be appended and must have 0 as
 * their default.
 */
function settingsToWords(settings: Settings): number[] {
  return [
    settings.intervalSeconds,
    settings.intervalMaxSeconds,
    settings.numwantDefault,
    settings.numwantMax,
    ALLOW_PRIVATE_IP_MODES.indexOf(settings.allowPrivate),
    PUBLISH_MODES.indexOf(settings.publish),
    0, // Unused. Snapshots store these words, so the next one must keep its position.
    PASSKEY_MODES.indexOf(settings.passkeys),
    settings.presence ? 1 : 0,
    settings.hideOwnPeers ? 1 : 0,
    // The next word belongs to client-lists.ts.
  ]
}

function settingsFromWords(words: ArrayLike<number>, at = 0): Settings {
  return {
    intervalSeconds: words[at]!,
    intervalMaxSeconds: words[at + 1]!,
    numwantDefault: words[at + 2]!,
    numwantMax: words[at + 3]!,
    allowPrivate: ALLOW_PRIVATE_IP_MODES[words[at + 4]!] ?? 'auto',
    publish: PUBLISH_MODES[words[at + 5]!] ?? 'anyone',
    passkeys: PASSKEY_MODES[words[at + 7]!] ?? 'off',
  }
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
  if (!ALLOW_PRIVATE_IP_MODES.includes(settings.allowPrivate)) return 'allowPrivate must be auto, on or off'
  if (!PUBLISH_MODES.includes(settings.publish)) return 'publish must be anyone, token or nobody'
  if (!PASSKEY_MODES.includes(settings.passkeys)) return 'passkeys must be off, optional or required'
  for (const name of ['allowClients', 'denyClients'] as const) {
    const error = findClientListError(settings[name] ?? '')
    if (error !== null) return `${name} ${error}`
  }
  return null
}

export function readSettings(control: Int32Array): Settings {
  const [allowClients, denyClients] = readClientLists(control)
  return {
    ...settingsFromWords(control, CTRL_SETTINGS_OFFSET),
    ...(reportsPresence(control) && { presence: true }),
    ...(hidesOwnPeers(control) && { hideOwnPeers: true }),
    ...(allowClients !== '' && { allowClients }),
    ...(denyClients !== '' && { denyClients }),
  }
}

/** These read one setting from the control block without allocating. */
export function defaultNumwantOf(control: Int32Array): number {
  return control[CTRL_SETTINGS_OFFSET + 2]!
}

export function maxNumwantOf(control: Int32Array): number {
  return control[CTRL_SETTINGS_OFFSET + 3]!
}

export function rejectsPrivateIps(control: Int32Array): boolean {
  return ALLOW_PRIVATE_IP_MODES[control[CTRL_SETTINGS_OFFSET + 4]!] === 'off'
}

export function reportsPresence(control: Int32Array): boolean {
  return control[CTRL_SETTINGS_OFFSET + 8] === 1
}

export function hidesOwnPeers(control: Int32Array): boolean {
  return control[CTRL_SETTINGS_OFFSET + 9] === 1
}

export function writeSettings(control: Int32Array, settings: Settings): void {
  writeClientLists(control, [settings.allowClients ?? '', settings.denyClients ?? ''])
  settingsToWords(settings).forEach((word, i) => {
    Atomics.store(control, CTRL_SETTINGS_OFFSET + i, word)
  })
}
