// A modal dialog that is open for as long as it is rendered.

import type { ComponentChildren } from 'preact'
import { useId, useLayoutEffect, useRef } from 'preact/hooks'
import { closeDialog } from '../../state/selected.ts'

/** `name` is the torrent's name, or else the number of torrents. */
export type TorrentDialogProps = { readonly torrents: readonly string[]; readonly name: string }

/** Returns the ref for a `<dialog>`. Closing it before it is removed returns the focus to where it was. */
export function useModal(onClose: (event: Event) => void = closeDialog) {
  const ref = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => {
    const dialog = ref.current!
    dialog.showModal()
    dialog.addEventListener('close', onClose)
    addEventListener('hashchange', onClose)
    return () => {
      dialog.removeEventListener('close', onClose)
      removeEventListener('hashchange', onClose)
      dialog.close()
    }
  }, [])
  return ref
}

type Props = {
  title: string
  children: ComponentChildren
  onClose?: (event: Event) => void
  closedby?: 'any'
}

export function Dialog({ title, children, onClose, closedby }: Props) {
  const id = useId()
  return (
    <dialog ref={useModal(onClose)} aria-labelledby={id} closedby={closedby}>
      <h2 id={id}>
        <bdi>{title}</bdi>
      </h2>
      {children}
    </dialog>
  )
}
