// Converts the replicated settings to and from the control API's messages. There, a choice is an enum whose
// number is its position, counted from 1. settings.test.ts checks cluster.proto for that.

import type { MessageInitShape } from '@bufbuild/protobuf'
import type { SettingsSchema } from '../proto/gen/skep/cluster/v1/cluster_pb.js'
import { SETTING_NAMES, type SettingValues, settingOf } from './settings.ts'

/** Returns the fields of `Settings` or `ChangeSettingsRequest` for the settings that are present. */
export function toSettingsMessage(
  settings: Partial<SettingValues>,
): Omit<MessageInitShape<typeof SettingsSchema>, '$typeName'> {
  const fields = SETTING_NAMES.filter((name) => name in settings).map((name) => {
    const [setting, value] = [settingOf(name), settings[name]]
    return [
      setting.apiField ?? name,
      setting.kind === 'choice' ? setting.choices.indexOf(value as string) + 1 : value,
    ]
  })
  return Object.fromEntries(fields)
}

/**
 * Returns the settings that are present in a `Settings` or `ChangeSettingsRequest`. They are not validated:
 * an unknown enum value stays a number.
 */
export function fromSettingsMessage(message: object): Partial<SettingValues> {
  const settings = SETTING_NAMES.map((name) => {
    const setting = settingOf(name)
    const value = Reflect.get(message, setting.apiField ?? name)
    return [name, setting.kind === 'choice' ? (setting.choices[value - 1] ?? value) : value]
  })
  return Object.fromEntries(settings.filter(([, value]) => value !== undefined))
}
