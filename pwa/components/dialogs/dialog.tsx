// A modal dialog that is open for as long as it is rendered.

import type { ComponentChildren } from 'preact'
import { useId, useLayoutEffect, useRef } from 'preact/hooks'
import { closeDialog } from '../../state/selected.ts'

/** `name` is the torrent's name, or else the number of torrents. */
export type TorrentDialogProps = { readonly torrents: readonly string[]; readonly name: string }

/** Returns the ref for a `<dialog>`. Closing it before it is removed returns the focus to where it was. */
export function useModal() {
  const ref = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => {
    const dialog = ref.current!
    dialog.showModal()
    dialog.addEventListener('close', closeDialog)
    addEventListener('hashchange', closeDialog)
    return () => {
      dialog.removeEventListener('close', closeDialog)
      removeEventListener('hashchange', closeDialog)
      dialog.close()
    }
  }, [])
  return ref
}

export function Dialog({ title, children }: { title: string; children: ComponentChildren }) {
  const id = useId()
  return (
    <dialog ref={useModal()} class="torrent-dialog" aria-labelledby={id}>
      <h2 id={id}>
        <bdi>{title}</bdi>
      </h2>
      {children}
    </dialog>
  )
}
