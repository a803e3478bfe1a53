// Opens the add screen for links and .torrent files that are dropped anywhere or pasted outside a form field.

import { parseTorrentLinks } from '../model/source.ts'
import { openAddScreen } from './launch.ts'

const FORM_FIELD_SELECTOR = 'input, textarea, select'

export function handleDropAndPaste(): void {
  // Otherwise the browser would navigate to the dropped file.
  addEventListener('dragover', (event) => event.preventDefault())
  addEventListener('drop', (event) => {
    event.preventDefault()
    addFromDataTransfer(event.dataTransfer)
  })
  addEventListener('paste', (event) => {
    if ((event.target as Element).closest?.(FORM_FIELD_SELECTOR)) return
    addFromDataTransfer(event.clipboardData)
  })
}

function addFromDataTransfer(data: DataTransfer | null): void {
  const text = data?.getData('text') ?? ''
  if (data && data.files.length > 0) openAddScreen('', [...data.files])
  else if (parseTorrentLinks(text).length > 0) openAddScreen(text, [])
}
