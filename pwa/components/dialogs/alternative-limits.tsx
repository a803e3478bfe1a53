// Asks for the alternative rate limits when they are switched on and none are set.

import type { Settings } from '@skep/wire/agent/settings.ts'
import { useState } from 'preact/hooks'
import { send, showCommandError } from '../../state/outbox.ts'
import '../../styles/screens.css'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { LimitFields } from '../forms/fields.tsx'
import { Dialog } from './dialog.tsx'

type Props = { readonly alternative: Settings['alternative']; readonly close: () => void }

export function AlternativeLimitsDialog({ alternative, close }: Props) {
  const t = lazyMessages.value
  const [limits, setLimits] = useState(alternative)
  const apply = (event: Event): void => {
    if ((limits.down ?? limits.up) === null) event.preventDefault()
    else send({ command: 'settings', alternative: { ...limits, on: true } }).catch(showCommandError)
  }
  return (
    <Dialog title={t.useAlternativeLimits} onClose={close}>
      <form method="dialog" onSubmit={apply}>
        <p class="hint">
          {t.chooseLimit} {t.lowerLimit}
        </p>
        <LimitFields limits={limits} onChange={(changed) => setLimits({ ...limits, ...changed })} />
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
