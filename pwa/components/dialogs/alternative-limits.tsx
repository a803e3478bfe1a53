// Asks for the alternative rate limits when they are switched on and none are set.

import type { Settings } from '@skep/wire/agent/control.ts'
import { useState } from 'preact/hooks'
import { send, showCommandError } from '../../state/outbox.ts'
import '../../styles/screens.css'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { ValueField } from '../forms/fields.tsx'
import { Dialog } from './dialog.tsx'

type Props = { readonly alternative: Settings['alternative']; readonly close: () => void }

export function AlternativeLimitsDialog({ alternative, close }: Props) {
  const t = lazyMessages.value
  const [down, setDown] = useState<number | null>(null)
  const [up, setUp] = useState<number | null>(null)
  const apply = (event: Event): void => {
    if (down === null && up === null) event.preventDefault()
    else
      send({ command: 'settings', alternative: { ...alternative, down, up, on: true } }).catch(
        showCommandError,
      )
  }
  return (
    <Dialog title={t.useAlternativeLimits} onClose={close}>
      <form method="dialog" onSubmit={apply}>
        <p class="hint">
          {t.chooseLimit} {t.lowerLimit}
        </p>
        <ValueField kind="rate" name={t.down} value={down} onChange={setDown} />
        <ValueField kind="rate" name={t.up} value={up} onChange={setUp} />
        <div class="actions">
          <button type="button" onClick={close}>
            {t.cancel}
          </button>
          <button type="submit" class="primary">
            {t.useAlternativeLimits}
          </button>
        </div>
      </form>
    </Dialog>
  )
}
