// A button that asks for confirmation before an irreversible action.

import type { ComponentChildren } from 'preact'
import { useRef } from 'preact/hooks'
import { messages } from '../state/preferences.ts'
import { Icon, type IconName } from './icon.tsx'

type Props = {
  readonly icon: IconName
  readonly name: string
  /** If set, the button shows only its icon, and this is its accessible name. */
  readonly iconLabel?: string
  readonly question: string
  readonly text: string
  /** Extra controls shown in the dialog. */
  readonly children?: ComponentChildren
  readonly onConfirm: () => void
}

export function ConfirmButton({ icon, name, iconLabel, question, text, children, onConfirm }: Props) {
  const dialog = useRef<HTMLDialogElement>(null)
  return (
    <>
      <button
        type="button"
        class={iconLabel && 'icon-button'}
        aria-label={iconLabel}
        onClick={() => dialog.current?.showModal()}
      >
        <Icon name={icon} /> {!iconLabel && name}
      </button>
      <dialog ref={dialog} aria-label={question}>
        <form method="dialog">
          <h2>{question}</h2>
          <p>{text}</p>
          {children}
          <div class="actions">
            <button type="button" onClick={() => dialog.current?.close()}>
              {messages.value.cancel}
            </button>
            <button type="submit" class="danger" onClick={onConfirm}>
              {name}
            </button>
          </div>
        </form>
      </dialog>
    </>
  )
}
