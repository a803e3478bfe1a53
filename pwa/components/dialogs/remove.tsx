// A dialog that removes torrents after confirmation, with a short undo period.

import { useState } from 'preact/hooks'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { send, showCommandError, undoLastCommand } from '../../state/outbox.ts'
import { isRefused } from '../../state/refusals.ts'
import { closeDialog, selectedTorrents } from '../../state/selected.ts'
import { route } from '../../state/store.ts'
import { showToast, TOAST_DURATION_MS } from '../../state/toast.ts'
import { Switch } from '../switch.tsx'
import { Dialog, type TorrentDialogProps } from './dialog.tsx'

export function RemoveDialog({ torrents, name }: TorrentDialogProps) {
  const [data, setData] = useState(false)
  const [adopted, setAdopted] = useState(false)
  const t = lazyMessages.value
  const remove = (): void => {
    const options = { torrents: [...torrents], data, adopted: data && adopted }
    void send({ command: 'remove', ...options }, TOAST_DURATION_MS).catch(showCommandError)
    showToast({ text: t.removing(name), undo: undoLastCommand })
    selectedTorrents.value = null
    closeDialog()
    if (route.value.screen === 'torrent' && torrents.includes(route.value.infoHash))
      location.hash = '#/transfers'
  }
  return (
    <Dialog title={t.removeQuestion}>
      <p>
        <bdi>{name}</bdi>
      </p>
      {!isRefused('delete-data', torrents) && (
        <>
          <Switch name={t.removeData} on={data} onChange={setData} />
          <label class="switch">
            <input
              type="checkbox"
              checked={data && adopted}
              disabled={!data}
              onChange={() => setAdopted(!adopted)}
            />{' '}
            {t.removeAdopted}
          </label>
        </>
      )}
      <div class="actions">
        <button type="button" onClick={closeDialog}>
          {t.cancel}
        </button>
        <button type="button" class="danger" onClick={remove}>
          {t.remove}
        </button>
      </div>
    </Dialog>
  )
}
