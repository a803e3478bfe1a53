// Shares a magnet link by the system's share dialog, as text to copy, or as a QR code.

import type { ExportResult } from '@skep/wire/agent/control.ts'
import { useRef, useState } from 'preact/hooks'
import { lazyMessages } from '../state/lazy-messages.ts'
import { send, showCommandError } from '../state/outbox.ts'
import { messages } from '../state/preferences.ts'
import { Icon } from './icon.tsx'
import { QrCode } from './qr-code.tsx'
import { Switch } from './switch.tsx'

export function Share({ infoHash, name }: { infoHash: string; name: string }) {
  const t = messages.value
  const dialog = useRef<HTMLDialogElement>(null)
  const [{ magnet, omittedTrackersCount, passkeys }, setExport] = useState({
    magnet: '',
    omittedTrackersCount: 0,
    passkeys: false,
  })
  const load = async (withPasskeys: boolean): Promise<void> => {
    const exported = (await send({
      command: 'export',
      torrent: infoHash,
      passkeys: withPasskeys,
    })) as ExportResult
    setExport({ ...exported, passkeys: withPasskeys })
  }
  const open = async (): Promise<void> => {
    await load(false)
    dialog.current?.showModal()
  }
  const lazy = lazyMessages.value
  return (
    <>
      <button type="button" onClick={() => void open().catch(showCommandError)}>
        <Icon name="share" /> {t.share}
      </button>
      <dialog ref={dialog} aria-labelledby="shared">
        <form method="dialog">
          <h2 id="shared">
            <bdi>{name}</bdi>
          </h2>
          {magnet === '' ? null : <QrCode text={magnet} name={t.qrCode} />}
          <input
            class="magnet"
            readOnly
            value={magnet}
            aria-label={t.magnet}
            onFocus={(e) => e.currentTarget.select()}
          />
          {(passkeys || omittedTrackersCount > 0) && (
            <>
              <Switch
                name={lazy.withPasskeys}
                on={passkeys}
                onChange={(on) => void load(on).catch(showCommandError)}
              />
              <p class="hint">
                {passkeys ? lazy.passkeysIncluded : lazy.trackersOmitted(omittedTrackersCount)}
              </p>
            </>
          )}
          <div class="actions">
            <button type="submit">{t.close}</button>
            {navigator.share === undefined ? null : (
              <button
                type="button"
                class="primary"
                onClick={() => void navigator.share({ title: name, url: magnet }).catch(() => {})}
              >
                {t.share}
              </button>
            )}
          </div>
        </form>
      </dialog>
    </>
  )
}
