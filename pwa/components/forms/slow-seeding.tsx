// An editor for the rule that limits a torrent's upload rate, instead of pausing it, once it reaches a share
// ratio.

import type { Settings } from '@skep/wire/agent/control.ts'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { language } from '../../state/preferences.ts'
import { Switch } from '../switch.tsx'
import { RateLimitSelect } from './rate.tsx'

type Rule = Settings['slowSeeding']
type Props = { readonly rule: Rule; readonly onChange: (rule: Rule) => void }

const SHARE_RATIO_CHOICES = [1, 1.5, 2, 3, 5, 10]
const DEFAULT_RULE = { ratio: 2, up: 50_000 }

export function SlowSeeding({ rule, onChange }: Props) {
  const t = lazyMessages.value
  return (
    <>
      <Switch name={t.slowSeeding} on={rule !== null} onChange={(on) => onChange(on ? DEFAULT_RULE : null)} />
      <p class="hint">{t.slowSeedingText}</p>
      {rule === null ? null : (
        <>
          <label class="field">
            {t.shareRatio}
            <select
              value={rule.ratio}
              onChange={({ currentTarget }) => onChange({ ...rule, ratio: Number(currentTarget.value) })}
            >
              {[...new Set([...SHARE_RATIO_CHOICES, rule.ratio])].map((ratio) => (
                <option key={ratio} value={ratio}>
                  {ratio.toLocaleString(language.value)}
                </option>
              ))}
            </select>
          </label>
          <RateLimitSelect
            name={t.slowSeedingLimit}
            value={rule.up}
            onChange={(up) => onChange(up === null ? null : { ...rule, up })}
          />
        </>
      )}
    </>
  )
}
