// Torrents leave the agent: asked for once, and to be taken back for a while.

import { useId, useRef, useState } from 'preact/hooks'
import { complain, send, takeBack } from '../commands.ts'
import { NOTICE_MS, tell } from '../notice.ts'
import { words } from '../preferences.ts'
import { laterWords } from '../words/later.ts'
import { Icon } from './icon.tsx'

/** `name`: of what is removed, for people. */
type Props = { readonly torrents: readonly string[]; readonly name: string; readonly done: () => void }

export function Remove({ torrents, name, done }: Props) {
  const dialog = useRef<HTMLDialogElement>(null)
  const [data, setData] = useState(false)
  const [adopted, setAdopted] = useState(false)
  const question = useId()
  const w = words.value
  const remove = (): void => {
    const wish = { torrents: [...torrents], data, adopted: data && adopted }
    void send({ command: 'remove', ...wish }, NOTICE_MS).catch(complain)
    tell({ text: w.removed(name), undo: takeBack })
    done()
  }
  const open = (): void => {
    setData(false)
    setAdopted(false)
    dialog.current?.showModal()
  }
  return (
    <>
      <button type="button" disabled={torrents.length === 0} onClick={open}>
        <Icon name="remove" /> {w.remove}
      </button>
      <dialog ref={dialog} aria-labelledby={question}>
        <form method="dialog">
          <h2 id={question}>{w.removeQuestion}</h2>
          <p>
            <bdi>{name}</bdi>
          </p>
          <label class="switch">
            <input type="checkbox" checked={data} onChange={() => setData(!data)} /> {w.removeData}
          </label>
          <label class="switch">
            <input
              type="checkbox"
              checked={data && adopted}
              disabled={!data}
              onChange={() => setAdopted(!adopted)}
            />{' '}
            {laterWords.value.removeAdopted}
          </label>
          <div class="actions">
            <button type="submit">{w.cancel}</button>
            <button type="submit" class="danger" onClick={remove}>
              {w.remove}
            </button>
          </div>
        </form>
      </dialog>
    </>
  )
}
