// A rate limit selector with preset values. A custom value set elsewhere is listed too.

import { formatBytes } from '../../model/format.ts'
import { language, messages } from '../../state/preferences.ts'

/** The presets in bytes per second. Null means no limit. */
const RATE_LIMIT_CHOICES = [
  null,
  50_000,
  100_000,
  250_000,
  500_000,
  1e6,
  2e6,
  5e6,
  10e6,
  25e6,
  50e6,
  100e6,
] as const

type RateLimitProps = {
  readonly name: string
  /** Undefined if the selected torrents have different limits. */
  readonly value: number | null | undefined
  readonly onChange: (value: number | null) => void
}

export function RateLimitSelect({ name, value, onChange }: RateLimitProps) {
  const known = RATE_LIMIT_CHOICES.some((rate) => rate === value)
  return (
    <label class="field">
      {name}
      <select
        value={String(value)}
        onChange={({ currentTarget }) =>
          onChange(currentTarget.value === 'null' ? null : Number(currentTarget.value))
        }
      >
        {[...RATE_LIMIT_CHOICES, ...(known ? [] : [value])].map((each) => (
          <option key={each} value={String(each)}>
            {each === undefined
              ? '…'
              : each === null
                ? messages.value.noLimit
                : `${formatBytes(each, language.value)}/s`}
          </option>
        ))}
      </select>
    </label>
  )
}
