// Shares a magnet link by the system's share dialog, as text to copy, or as a QR code.

import type { Exported } from '@skep/wire/agent/control.ts'
import { useRef, useState } from 'preact/hooks'
import { send, showCommandError } from '../state/outbox.ts'
import { messages } from '../state/preferences.ts'
import { lazyMessages } from '../state/lazy-messages.ts'
import { Icon } from './icon.tsx'
import { QrCode } from './qr-code.tsx'
import { Switch } from './switch.tsx'

export function Share({ infoHash, name }: { infoHash: string; name: string }) {
  const w = messages.value
  const dialog = useRef<HTMLDialogElement>(null)
  const [{ magnet, ticketsLeftOut, tickets }, setExport] = useState({
    magnet: '',
    ticketsLeftOut: 0,
    tickets: false,
  })
  const load = async (passkeys: boolean): Promise<void> => {
    const exported = (await send({ command: 'export', torrent: infoHash, passkeys })) as Exported
    setExport({ ...exported, tickets: passkeys })
  }
  const open = async (): Promise<void> => {
    await load(false)
    dialog.current?.showModal()
  }
  const later = lazyMessages.value
  return (
    <>
      <button type="button" onClick={() => void open().catch(showCommandError)}>
        <Icon name="share" /> {w.share}
      </button>
      <dialog ref={dialog} aria-labelledby="shared">
        <form method="dialog">
          <h2 id="shared">
            <bdi>{name}</bdi>
          </h2>
          {magnet === '' ? null : <QrCode text={magnet} name={w.qrCode} />}
          <input
            class="magnet"
            readOnly
            value={magnet}
            aria-label={w.magnet}
            onFocus={(e) => e.currentTarget.select()}
          />
          {(tickets || ticketsLeftOut > 0) && (
            <>
              <Switch
                name={later.withPasskeys}
                on={tickets}
                turn={(on) => void load(on).catch(showCommandError)}
              />
              <p class="hint">{tickets ? later.passkeysIncluded : later.trackersLeftOut(ticketsLeftOut)}</p>
            </>
          )}
          <div class="actions">
            <button type="submit">{w.close}</button>
            {navigator.share === undefined ? null : (
              <button
                type="button"
                class="main"
                onClick={() => void navigator.share({ title: name, url: magnet }).catch(() => {})}
              >
                {w.share}
              </button>
            )}
          </div>
        </form>
      </dialog>
    </>
  )
}
