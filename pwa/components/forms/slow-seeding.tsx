// An editor for the rule that limits a torrent's upload rate, instead of pausing it, once it reaches a share
// ratio.

import type { Settings } from '@skep/wire/agent/control.ts'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { Switch } from '../switch.tsx'
import { ValueField } from './fields.tsx'

type Rule = Settings['slowSeeding']
type Props = { readonly rule: Rule; readonly onChange: (rule: Rule) => unknown }

const DEFAULT_RULE = { ratio: 2, up: 50 * 1024 }

export function SlowSeeding({ rule, onChange }: Props) {
  const t = lazyMessages.value
  return (
    <>
      <Switch name={t.slowSeeding} on={rule !== null} onChange={(on) => onChange(on ? DEFAULT_RULE : null)} />
      <p class="hint">{t.slowSeedingText}</p>
      {rule === null ? null : (
        <>
          <ValueField
            kind="ratio"
            isRequired
            name={t.shareRatio}
            value={rule.ratio}
            onChange={(ratio) => onChange({ ...rule, ratio: ratio! })}
          />
          <ValueField
            kind="rate"
            name={t.slowSeedingLimit}
            value={rule.up}
            onChange={(up) => onChange(up === null ? null : { ...rule, up })}
          />
        </>
      )}
    </>
  )
}
