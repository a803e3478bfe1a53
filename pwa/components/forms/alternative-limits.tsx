// Asks for the alternative rate limits when they are switched on and none are set.

import type { Settings } from '@skep/wire/agent/control.ts'
import { useEffect, useRef, useState } from 'preact/hooks'
import { send, showCommandError } from '../../state/outbox.ts'
import { messages } from '../../state/preferences.ts'
import '../../styles/screens.css'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { RateLimitSelect } from './rate.tsx'

type Props = { readonly alternative: Settings['alternative']; readonly close: () => void }

export function AlternativeLimitsDialog({ alternative, close }: Props) {
  const t = messages.value
  const dialog = useRef<HTMLDialogElement>(null)
  const [down, setDown] = useState<number | null>(null)
  const [up, setUp] = useState<number | null>(null)
  useEffect(() => dialog.current?.showModal(), [])
  const apply = (): void =>
    void send({ command: 'settings', alternative: { ...alternative, down, up, on: true } }).catch(
      showCommandError,
    )
  return (
    <dialog ref={dialog} aria-labelledby="slow-down" onClose={close}>
      <form method="dialog">
        <h2 id="slow-down">{t.useAlternativeLimits}</h2>
        <p class="hint">
          {lazyMessages.value.chooseLimit} {lazyMessages.value.lowerLimit}
        </p>
        <RateLimitSelect name={t.down} value={down} onChange={setDown} />
        <RateLimitSelect name={t.up} value={up} onChange={setUp} />
        <div class="actions">
          <button type="submit">{t.cancel}</button>
          <button type="submit" class="primary" disabled={down === null && up === null} onClick={apply}>
            {t.useAlternativeLimits}
          </button>
        </div>
      </form>
    </dialog>
  )
}
