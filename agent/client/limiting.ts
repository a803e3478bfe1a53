// skep agent limit: rates of the whole agent, of torrents and of peers, and the alternative ones with their
// hours. Refuses: to be misread; a rate is written with its unit.

import { UsageError } from '@skep/cli/command.ts'
import { OK } from '@skep/cli/exit-codes.ts'
import { harmless } from '@skep/cli/screen.ts'
import { parseBytes } from '@skep/cli/values.ts'
import type { Settings, TorrentRow } from '@skep/wire/control.ts'
import { type Asked, type Call, printJson } from './call.ts'
import { namedTorrents } from './naming.ts'
import { DAYS, limitsText, ratesText } from './rows.ts'

/** What keeps a swarm alive, and is hardly felt. */
const SLOW = '50KiB'

export const LIMITING_CALLS: readonly Call[] = [
  {
    name: 'limit',
    summary: 'Set or show the rate limits of the agent, torrents or a peer.',
    words: [['[torrent...]', 'info-hashes, prefixes, names, or all; omit for the whole agent']],
    options: [
      ['--down <rate>', 'Download limit in bytes per second, such as 500KiB or 20MB, or none.'],
      ['--up <rate>', 'Upload limit in bytes per second, or none.'],
      ['--peer <address:port>', 'Apply the limits to one peer of the torrent.'],
      ['--alternative <on|off>', 'Also apply the alternative limits; the lower limit wins.'],
      ['--alternative-down <rate>', 'Alternative download limit.'],
      ['--alternative-up <rate>', 'Alternative upload limit.'],
      ['--schedule <hours>', 'Hours of the alternative limits: 08:00-18:00, 08:00-18:00/mon-fri, or off.'],
      ['--slow-after <ratio>', 'Share ratio from which --slow-up applies, or none.'],
      ['--slow-up <rate>', `Upload limit per torrent after that ratio. Default: ${SLOW}.`],
    ],
    run: limit,
  },
]

/** Null: no limit; undefined: not said. */
function rateOf(flag: string, text: unknown): number | null | undefined {
  if (text === undefined) return undefined
  if (text === 'none') return null
  const bytes = parseBytes(String(text))
  if (bytes !== null && bytes >= 1024) return bytes
  throw new UsageError(
    `--${flag} ${text}: expected bytes per second, such as 500KiB (at least 1KiB), or none`,
  )
}

async function limit(asked: Asked, ...words: string[]): Promise<number> {
  const { link, options } = asked
  const { peer, alternative: on, schedule } = options
  const down = rateOf('down', options.down)
  const up = rateOf('up', options.up)
  const rates = { ...(down === undefined ? {} : { down }), ...(up === undefined ? {} : { up }) }
  if (words.length > 0) {
    if (Object.keys(options).some((name) => /^(alternative|schedule|slow)/.test(name)))
      throw new UsageError(
        '--schedule, --alternative and --slow-after apply to the whole agent; omit the torrent',
      )
    const named = namedTorrents(words, (await link.ask({ command: 'list' })).torrents)
    if (down === undefined && up === undefined) {
      if (peer !== undefined) throw new UsageError('--peer needs --down or --up')
      showLimits(asked, named)
      return OK
    }
    const torrents = named.map(({ infoHash }) => infoHash)
    if (torrents.length > 0)
      await link.ask({
        command: 'limit',
        torrents,
        ...rates,
        ...(peer === undefined ? {} : { peer: String(peer) }),
      })
    if (asked.json) printJson(asked, { torrents, ...rates })
    else asked.print(`limited: ${named.map(({ name }) => harmless(name)).join(', ')}`)
    return OK
  }
  if (peer !== undefined) throw new UsageError('--peer needs a torrent')
  // What is not understood is refused before anything is changed.
  let settings = await link.ask({ command: 'settings' })
  const alternative = alternativeOf(settings, {
    down: rateOf('alternative-down', options.alternativeDown),
    up: rateOf('alternative-up', options.alternativeUp),
    on,
    schedule,
  })
  const slowSeeding = slowOf(settings, options.slowAfter, rateOf('slow-up', options.slowUp))
  if (alternative !== null || slowSeeding !== undefined || down !== undefined || up !== undefined)
    settings = await link.ask({
      command: 'settings',
      ...rates,
      ...(alternative === null ? {} : { alternative }),
      ...(slowSeeding === undefined ? {} : { slowSeeding }),
    })
  if (asked.json) printJson(asked, settings)
  else asked.print(limitsText(settings, (await link.ask({ command: 'list' })).agent))
  return OK
}

function showLimits(asked: Asked, torrents: readonly TorrentRow[]): void {
  const limits = torrents.map(({ infoHash, name, downLimit, upLimit }) => {
    return { infoHash, name, downLimit, upLimit }
  })
  if (asked.json) printJson(asked, limits)
  else for (const one of limits) asked.print(`${harmless(one.name)}: ${ratesText(one)}`)
}

/** Undefined: nothing was said of it. */
function slowOf(
  { slowSeeding }: Settings,
  after: unknown,
  up: number | null | undefined,
): Settings['slowSeeding'] | undefined {
  if (after === undefined && up === undefined) return undefined
  if (after === 'none' || up === null) return null
  const ratio = after === undefined ? slowSeeding?.ratio : Number(after)
  if (ratio === undefined) throw new UsageError('--slow-up needs --slow-after')
  if (!(ratio >= 0.1 && ratio <= 1000))
    throw new UsageError(`--slow-after ${after}: expected a ratio such as 2, or none`)
  return { ratio, up: up ?? slowSeeding?.up ?? parseBytes(SLOW)! }
}

type Wish = {
  readonly down: number | null | undefined
  readonly up: number | null | undefined
  readonly on: unknown
  readonly schedule: unknown
}

/** What stands with what was said; null: nothing was. */
function alternativeOf(
  { alternative }: Settings,
  { down, up, on, schedule }: Wish,
): Settings['alternative'] | null {
  if (on !== undefined && on !== 'on' && on !== 'off')
    throw new UsageError(`--alternative ${on}: expected on or off`)
  if ([down, up, on, schedule].every((one) => one === undefined)) return null
  const changed = {
    down: down === undefined ? alternative.down : down,
    up: up === undefined ? alternative.up : up,
    on: on === undefined ? alternative.on : on === 'on',
    schedule: schedule === undefined ? alternative.schedule : scheduleOf(String(schedule)),
  }
  const flag =
    on === 'on' ? '--alternative on' : schedule !== undefined && schedule !== 'off' ? '--schedule' : null
  if (flag !== null && changed.down === null && changed.up === null)
    throw new UsageError(
      `${flag}: no alternative limit is set; add --alternative-up RATE or --alternative-down RATE, such as ${SLOW}`,
    )
  return changed
}

/** `22:00-06:00/mon-fri`, `08:00-18:00/sat,sun`; without days: every day. Throws UsageError. */
export function scheduleOf(text: string): Settings['alternative']['schedule'] {
  if (text === 'off') return null
  const [, from = '', to = '', days = 'sun-sat'] =
    /^(\d\d?:\d\d)-(\d\d?:\d\d)(?:\/([a-z,-]+))?$/i.exec(text) ?? []
  const [fromMinute, toMinute] = [from, to].map(minuteOf)
  const chosen = days.toLowerCase().split(',').map(daysOf)
  if (fromMinute == null || toMinute == null || chosen.includes(null))
    throw new UsageError(
      `--schedule ${text}: expected hours such as 08:00-18:00, 22:00-06:00/mon-fri, or off`,
    )
  return { fromMinute, toMinute, days: [...new Set(chosen.flatMap((one) => one ?? []))] }
}

function minuteOf(text: string): number | null {
  const [hours = Number.NaN, minutes = Number.NaN] = text.split(':').map(Number)
  return hours < 24 && minutes < 60 ? hours * 60 + minutes : null
}

/** Of `mon` or `fri-mon`. */
function daysOf(text: string): number[] | null {
  const [from = '', to = from] = text.split('-')
  const first = DAYS.indexOf(from)
  const last = DAYS.indexOf(to)
  if (first < 0 || last < 0) return null
  return Array.from({ length: ((last - first + 7) % 7) + 1 }, (_, i) => (first + i) % 7)
}
