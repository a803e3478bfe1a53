// What a person drops anywhere on the page, or pastes where no text is written: links and .torrent files go
// to the screen for new torrents. Refuses: to take a paste from a field, or what is no torrent.

import { bring } from './launch.ts'
import { sourcesOf } from './model/source.ts'

const FIELDS = 'input, textarea, select'

export function takeWhatIsHanded(): void {
  // Else the browser opens a file that is dropped, and the page is gone.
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
  if (data && data.files.length > 0) bring('', [...data.files])
  else if (sourcesOf(text).length > 0) bring(text, [])
}
