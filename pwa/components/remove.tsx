// A button that removes torrents after confirmation, with a short undo period.

import { useId, useRef, useState } from 'preact/hooks'
import { lazyMessages } from '../state/lazy-messages.ts'
import { send, showCommandError, undoLastCommand } from '../state/outbox.ts'
import { messages } from '../state/preferences.ts'
import { showToast, TOAST_DURATION_MS } from '../state/toast.ts'
import { Icon } from './icon.tsx'

/** `name` is the display name of what is removed. */
type Props = { readonly torrents: readonly string[]; readonly name: string; readonly onDone: () => void }

export function Remove({ torrents, name, onDone }: Props) {
  const dialog = useRef<HTMLDialogElement>(null)
  const [data, setData] = useState(false)
  const [adopted, setAdopted] = useState(false)
  const question = useId()
  const t = messages.value
  const remove = (): void => {
    const options = { torrents: [...torrents], data, adopted: data && adopted }
    void send({ command: 'remove', ...options }, TOAST_DURATION_MS).catch(showCommandError)
    showToast({ text: t.removed(name), undo: undoLastCommand })
    onDone()
  }
  const open = (): void => {
    setData(false)
    setAdopted(false)
    dialog.current?.showModal()
  }
  return (
    <>
      <button type="button" disabled={torrents.length === 0} onClick={open}>
        <Icon name="remove" /> {t.remove}
      </button>
      <dialog ref={dialog} aria-labelledby={question}>
        <form method="dialog">
          <h2 id={question}>{t.removeQuestion}</h2>
          <p>
            <bdi>{name}</bdi>
          </p>
          <label class="switch">
            <input type="checkbox" checked={data} onChange={() => setData(!data)} /> {t.removeData}
          </label>
          <label class="switch">
            <input
              type="checkbox"
              checked={data && adopted}
              disabled={!data}
              onChange={() => setAdopted(!adopted)}
            />{' '}
            {lazyMessages.value.removeAdopted}
          </label>
          <div class="actions">
            <button type="submit">{t.cancel}</button>
            <button type="submit" class="danger" onClick={remove}>
              {t.remove}
            </button>
          </div>
        </form>
      </dialog>
    </>
  )
}
