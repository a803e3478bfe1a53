// The selected torrents, and the commands and dialogs that act on them.

import { signal } from '@preact/signals'
import type { FileRow } from '@skep/wire/agent/control.ts'
import { send, showCommandError } from './outbox.ts'
import { visibleTorrents } from './store.ts'

/** The selected infohashes, or null outside selection mode. */
export const selectedTorrents = signal<ReadonlySet<string> | null>(null)
let lastToggledInfoHash = ''

/**
 * Toggles a torrent. With `selectRange`, selects the visible range from the last clicked torrent to this one.
 */
export function toggleSelected(infoHash: string, selectRange = false): void {
  const now = new Set(selectedTorrents.value)
  const bounds = [
    visibleTorrents.value.indexOf(lastToggledInfoHash),
    visibleTorrents.value.indexOf(infoHash),
  ].sort((a, b) => a - b)
  if (selectRange && bounds[0]! >= 0)
    for (const each of visibleTorrents.value.slice(bounds[0], bounds[1]! + 1)) now.add(each)
  else if (!now.delete(infoHash)) now.add(infoHash)
  lastToggledInfoHash = infoHash
  selectedTorrents.value = now
}

/** Returns the selected torrents that the filters show. An action never applies to a hidden torrent. */
export function visibleSelectedTorrents(): string[] {
  return visibleTorrents.value.filter((infoHash) => selectedTorrents.value?.has(infoHash))
}

const ACTION_COMMANDS = {
  resume: { command: 'resume' },
  pause: { command: 'pause' },
  force: { command: 'resume', force: true },
  verify: { command: 'verify' },
  top: { command: 'queue', to: 'top' },
  up: { command: 'queue', to: 'up' },
  down: { command: 'queue', to: 'down' },
  bottom: { command: 'queue', to: 'bottom' },
} as const
export type Action = keyof typeof ACTION_COMMANDS

/** Sends the command of an action, and shows its error if it fails. */
export function runAction(action: Action, torrents: readonly string[]): void {
  if (torrents.length > 0)
    send({ ...ACTION_COMMANDS[action], torrents: [...torrents] }).catch(showCommandError)
}

export type DialogRequest = {
  readonly kind:
    | 'menu'
    | 'remove'
    | 'share'
    | 'category'
    | 'move'
    | 'options'
    | 'shortcuts'
    | 'rename'
    | 'trackers'
    | 'play'
  readonly torrents: readonly string[]
  /** For `play`: the torrent's files, and the one to play. */
  readonly playing?: { readonly files: readonly FileRow[]; readonly file: FileRow }
  /** Position of a menu in the viewport, in CSS pixels. */
  readonly at?: { readonly x: number; readonly y: number }
}
/** The open menu or dialog, or null. */
export const openedDialog = signal<DialogRequest | null>(null)

/** Opens a menu or dialog for some torrents. A menu appears at a point, or below an element. */
export function openDialog(
  kind: DialogRequest['kind'],
  torrents: readonly string[],
  anchor?: Element | MouseEvent,
): void {
  const at = anchor && positionOf(anchor)
  if (torrents.length > 0 || kind === 'shortcuts') openedDialog.value = { kind, torrents, ...(at && { at }) }
}

function positionOf(anchor: Element | MouseEvent): { x: number; y: number } {
  if (anchor instanceof MouseEvent) return { x: anchor.clientX, y: anchor.clientY }
  const { left, bottom } = anchor.getBoundingClientRect()
  return { x: left, y: bottom }
}

export function closeDialog(): void {
  openedDialog.value = null
}
