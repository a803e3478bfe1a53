// The choice for a torrent that has stopped because its files differ from it: repair them, or keep both.

import { ConfirmButton } from '../../components/confirm-button.tsx'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { send, showCommandError } from '../../state/outbox.ts'

export function Conflict({ infoHash }: { infoHash: string }) {
  const t = lazyMessages.value.conflict
  const choose = (choice: { overwrite: true } | { keepBoth: true }): void => {
    send({ command: 'verify', torrents: [infoHash], ...choice }).catch(showCommandError)
    // These buttons disappear, so move the focus once the dialog has closed.
    setTimeout(() => document.getElementById('title')?.focus())
  }
  return (
    <section aria-labelledby="conflict">
      <p id="conflict">{t.text}</p>
      <div class="actions">
        <button type="button" onClick={() => choose({ keepBoth: true })}>
          {t.keepBoth}
        </button>
        <ConfirmButton
          icon="verify"
          name={t.repair}
          question={t.repairQuestion}
          text={t.repairText}
          onConfirm={() => choose({ overwrite: true })}
        />
      </div>
    </section>
  )
}
