// One short sentence at the foot of the page, and the way to take back what it tells of.

import { signal } from '@preact/signals'
import type { KeptFiles } from '@skep/wire/control.ts'

export type Notice = { readonly text: string; readonly undo?: () => void }

/** How long it can be read and taken back, milliseconds. */
export const NOTICE_MS = 10_000

export const notice = signal<Notice | null>(null)
let timer = 0

export function tell(next: Notice): void {
  clearTimeout(timer)
  notice.value = next
  timer = window.setTimeout(() => {
    notice.value = null
  }, NOTICE_MS)
}

/** Files that commands have left in place. They are shown until the user closes the list. */
export const keptFiles = signal<KeptFiles | null>(null)

export function showKept({ kept, keptCount }: KeptFiles): void {
  const shown = keptFiles.value ?? { kept: [], keptCount: 0 }
  if (keptCount > 0)
    keptFiles.value = { kept: [...shown.kept, ...kept], keptCount: shown.keptCount + keptCount }
}
