// Reads and writes the replicated settings in the control block. lib/wire/tracker/settings.ts declares them.

import {
  SETTING_NAMES,
  type SettingName,
  type SettingNameWith,
  type SettingValues,
  settingOf,
} from '@skep/wire/tracker/settings.ts'
import { type Control, FIXED_SIZE_SETTINGS } from '../records/control.ts'
import { readClientLists, writeClientLists } from './client-lists.ts'

/** The form in log entries and backups. Settings with `clusterVersion` are absent at their default. */
export type Settings = Partial<SettingValues> &
  Omit<SettingValues, SettingNameWith<{ clusterVersion: number }>>

export const DEFAULT_SETTINGS = settingsFrom((name) => settingOf(name).default)

export function readSettings(control: Control): Settings {
  const [allowClients, denyClients, allowOrigins] = readClientLists(control)
  const lists = { allowClients, denyClients, allowOrigins }
  return settingsFrom((name) => Reflect.get(name in lists ? lists : control, name))
}

export function writeSettings(control: Control, settings: Partial<Settings>): void {
  const { allowClients, denyClients, allowOrigins } = settings
  writeClientLists(control, [allowClients ?? '', denyClients ?? '', allowOrigins ?? ''])
  for (const name in FIXED_SIZE_SETTINGS.fields) Reflect.set(control, name, settings[name as SettingName])
}

/** Returns those of `settings` that a cluster version has. An earlier release ignores the others. */
export function settingsOfVersion(version: number, settings: Partial<Settings>): Partial<Settings> {
  const names = SETTING_NAMES.filter(
    (name) => name in settings && version >= (settingOf(name).clusterVersion ?? 0),
  )
  return Object.fromEntries(names.map((name) => [name, settings[name]]))
}

function settingsFrom(read: (name: SettingName) => unknown): Settings {
  const names = SETTING_NAMES.filter(
    (name) => !settingOf(name).clusterVersion || read(name) !== settingOf(name).default,
  )
  return Object.fromEntries(names.map((name) => [name, read(name)])) as Settings
}
