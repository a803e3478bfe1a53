// Asks for the alternative rate limits when they are switched on and none are set.

import type { Settings } from '@skep/wire/agent/control.ts'
import { useEffect, useRef, useState } from 'preact/hooks'
import { send, showCommandError } from '../../state/outbox.ts'
import { messages } from '../../state/preferences.ts'
import '../../styles/screens.css'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { Rate } from './rate.tsx'

type Props = { readonly alternative: Settings['alternative']; readonly close: () => void }

export function SlowDown({ alternative, close }: Props) {
  const w = messages.value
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
        <h2 id="slow-down">{w.slower}</h2>
        <p class="hint">
          {lazyMessages.value.chooseLimit} {lazyMessages.value.lowerLimit}
        </p>
        <Rate name={w.down} value={down} choose={setDown} />
        <Rate name={w.up} value={up} choose={setUp} />
        <div class="actions">
          <button type="submit">{w.cancel}</button>
          <button type="submit" class="main" disabled={down === null && up === null} onClick={apply}>
            {w.slower}
          </button>
        </div>
      </form>
    </dialog>
  )
}
