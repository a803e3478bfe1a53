// Opens the add screen for links and .torrent files that are dropped anywhere or pasted outside a form field.

import { sourcesOf } from '../model/source.ts'
import { openAddScreen } from './launch.ts'

const FIELDS = 'input, textarea, select'

export function handleDropAndPaste(): void {
  // Otherwise the browser would navigate to the dropped file.
  addEventListener('dragover', (event) => event.preventDefault())
  addEventListener('drop', (event) => {
    event.preventDefault()
    take(event.dataTransfer)
  })
  addEventListener('paste', (event) => {
    if ((event.target as Element).closest?.(FIELDS)) return
    take(event.clipboardData)
  })
}

function take(data: DataTransfer | null): void {
  const text = data?.getData('text') ?? ''
  if (data && data.files.length > 0) openAddScreen('', [...data.files])
  else if (sourcesOf(text).length > 0) openAddScreen(text, [])
}
