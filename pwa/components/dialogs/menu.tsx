// The menu of all actions on torrents: the table's context menu, and the menu of the More buttons.

import { useLayoutEffect } from 'preact/hooks'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { send, showCommandError } from '../../state/outbox.ts'
import { type Action, closeDialog, type DialogRequest, openDialog, runAction } from '../../state/selected.ts'
import { rowOf } from '../../state/store.ts'
import { showToast } from '../../state/toast.ts'
import { isWideScreen } from '../../state/wide-screen.ts'
import { useModal } from './dialog.tsx'

/** Minimum distance between the menu and the edge of the window, in CSS pixels. */
const MARGIN_PX = 8

type Item = readonly [name: string, run: () => void, shortcut?: string | undefined]

export function reannounce(torrents: readonly string[]): void {
  send({ command: 'reannounce', torrents: [...torrents] }).then(
    (result) => showToast({ text: lazyMessages.value.reannounced(result.torrents.length) }),
    showCommandError,
  )
}

function menuSections(torrents: readonly string[]): Item[][] {
  const t = lazyMessages.value
  const names = { ...t.actions, resume: t.resume, pause: t.pause, verify: t.verify }
  const action = (name: Action, shortcut?: string): Item => [
    names[name],
    () => runAction(name, torrents),
    shortcut,
  ]
  const dialog = (kind: DialogRequest['kind'] & keyof typeof names, shortcut?: string): Item => [
    names[kind],
    () => openDialog(kind, torrents),
    shortcut,
  ]
  const isInQueue = torrents.some((infoHash) => rowOf(infoHash)?.peek().queuePosition)
  return [
    [action('resume'), action('pause'), action('force', 'F')],
    ...(isInQueue
      ? [
          [
            action('top', 'Alt Shift ↑'),
            action('up', 'Alt ↑'),
            action('down', 'Alt ↓'),
            action('bottom', 'Alt Shift ↓'),
          ],
        ]
      : []),
    [dialog('category', 'C'), dialog('options', 'L'), dialog('move', 'M')],
    [
      action('verify'),
      [names.reannounce, () => reannounce(torrents)],
      ...(torrents.length === 1 ? [dialog('share', 'S')] : []),
    ],
    [dialog('remove', 'Del')],
  ]
}

export function Menu({
  torrents,
  name,
  at = { x: 0, y: 0 },
}: Omit<DialogRequest, 'kind'> & { name: string }) {
  const dialog = useModal()
  useLayoutEffect(() => {
    // In a narrow window, it opens at the bottom like other dialogs.
    if (!isWideScreen.value) return
    const { style, offsetWidth, offsetHeight } = dialog.current!
    style.left = `${Math.max(0, Math.min(at.x, innerWidth - offsetWidth - MARGIN_PX))}px`
    style.top = `${Math.max(0, Math.min(at.y, innerHeight - offsetHeight - MARGIN_PX))}px`
  }, [at])
  const closeIfOutside = (event: MouseEvent): void => {
    event.preventDefault()
    if (event.target === dialog.current) closeDialog()
  }
  return (
    <dialog
      ref={dialog}
      class="menu"
      aria-label={name}
      onClick={closeIfOutside}
      onContextMenu={closeIfOutside}
      onKeyDown={moveFocus}
    >
      {!isWideScreen.value && (
        <h2>
          <bdi>{name}</bdi>
        </h2>
      )}
      <div role="menu" aria-label={name}>
        {menuSections(torrents).flatMap((items, section) => [
          section > 0 && <hr key={items[0]![0].concat(' separator')} />,
          ...items.map(([label, run, shortcut]) => (
            <button
              key={label}
              type="button"
              role="menuitem"
              onClick={() => {
                closeDialog()
                run()
              }}
            >
              {label} <kbd>{shortcut}</kbd>
            </button>
          )),
        ])}
      </div>
    </dialog>
  )
}

function moveFocus(event: KeyboardEvent): void {
  const items = [...(event.currentTarget as Element).querySelectorAll('button')]
  const at = items.indexOf(event.target as HTMLButtonElement)
  const next = { ArrowDown: (at + 1) % items.length, ArrowUp: at - 1, Home: 0, End: -1 }[event.key]
  if (next === undefined) return
  event.preventDefault()
  items.at(next)?.focus()
}
