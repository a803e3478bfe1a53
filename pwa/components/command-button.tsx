// Buttons that run a command on torrents, or open a dialog for them.

import { messages } from '../state/preferences.ts'
import { openDialog, runAction } from '../state/selected.ts'
import { Icon } from './icon.tsx'

type Props = { readonly torrents: readonly string[] }

/** The commands for the selected torrents. */
export function SelectionButtons({ torrents }: Props) {
  return (
    <>
      <ActionButton action="resume" torrents={torrents} />
      <ActionButton action="pause" torrents={torrents} />
      <DialogButton kind="remove" torrents={torrents} />
      <DialogButton kind="menu" torrents={torrents} />
    </>
  )
}

export function ActionButton({ action, torrents }: Props & { readonly action: 'resume' | 'pause' }) {
  return (
    <button type="button" disabled={torrents.length === 0} onClick={() => runAction(action, torrents)}>
      <Icon name={action} /> {messages.value[action]}
    </button>
  )
}

export function DialogButton({ kind, torrents }: Props & { readonly kind: 'share' | 'remove' | 'menu' }) {
  const name = kind === 'menu' ? 'more' : kind
  return (
    <button
      type="button"
      aria-haspopup={kind === 'menu' ? 'menu' : 'dialog'}
      disabled={torrents.length === 0}
      onClick={({ currentTarget }) => openDialog(kind, torrents, currentTarget)}
    >
      <Icon name={name} /> {messages.value[name]}
    </button>
  )
}
