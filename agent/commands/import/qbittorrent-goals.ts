// Converts qBittorrent's share limits to a seeding goal. A torrent inherits each of their settings from its
// category, the parents of that category, and the profile.

import type { GoalOverrides } from '@skep/wire/agent/control-fields.ts'
import { endlessSeeding, type SavedGoal } from './saved-torrent.ts'

/** The settings of a torrent, a category or the profile, by their names in camel case. */
export type QbittorrentSettings = Readonly<Record<string, unknown>>

/** The settings that qBittorrent 4.1 to 5.3 stores. Any other one may change when seeding ends. */
const KNOWN_SETTING =
  /^(category|comment|contentLayout|(download|save|targetSave)Path|firstLastPiecePriority|forced|has(OuterPiecesPriority|RootFolder|SeedStatus)|(ratio|seedingTime|inactiveSeedingTime)Limit|label|libtorrentResumeData|magnetUri|metadata|name|operatingMode|paused|queuePosition|seedStatus|sequential|shareLimit(Action|sMode)|ssl\w+|stop(Condition|ped)|tags|tempPathDisabled|id|torrentId)$/

export function toCamelCase(name: string): string {
  return name.replace(/_(.)/g, (_, letter) => letter.toUpperCase())
}

/**
 * Returns the goal for the settings of a torrent and its categories, from the most specific on. `global` is
 * empty if qBittorrent.conf is missing.
 */
export function goalOf(specific: QbittorrentSettings[], global: QbittorrentSettings): SavedGoal {
  const all = [...specific, global]
  const find = (name: string, levels = all) =>
    levels.map((settings) => String(settings[name] ?? '')).find((text) => !/^(Default|-2|)$/.test(text))
  const unknown = all.flatMap(Object.keys).find((name) => !KNOWN_SETTING.test(name))
  if (unknown) return endlessSeeding(unknown)
  // Before 5.3, there is no mode.
  const mode = find('shareLimitsMode') ?? (specific[0]!.shareLimitsMode || 'MatchAny')
  if (mode !== 'MatchAny' && mode !== 'MatchAll') return endlessSeeding(`shareLimitsMode=${mode}`)
  // `EnableSuperSeeding`, which is 2 in qBittorrent 4, does not end seeding.
  const action = find('shareLimitAction') ?? 'Stop'
  if (!/^(Stop|Remove(WithContent)?|[013])$/.test(action)) return endlessSeeding(`shareLimitAction=${action}`)
  // The agent's own goals replace the global settings, unless the torrent needs each of those limits.
  const levels = mode === 'MatchAll' ? all : specific
  const goal: GoalOverrides = find('shareLimitsMode', levels)
    ? { mode: mode === 'MatchAll' ? 'all' : 'any' }
    : {}
  for (const [field, name, unit] of [
    ['ratio', 'ratioLimit', 1],
    ['seedingSeconds', 'seedingTimeLimit', 60],
    ['idleSeconds', 'inactiveSeedingTimeLimit', 60],
  ] as const) {
    const text = find(name, levels)
    if (text === '-1') goal[field] = null
    else if (Number(text) >= 0) goal[field] = Number(text) * unit
    else if (text || goal.mode === 'all') return endlessSeeding(`${name}=${text ?? 'Default'}`)
  }
  return { goal }
}
