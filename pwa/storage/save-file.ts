// Saves data from the web UI as a file on the device.

/** Time that the browser has to start a download, in milliseconds. */
const DOWNLOAD_URL_LIFETIME_MS = 60_000

export function saveFile(name: string, type: string, content: BlobPart): void {
  const href = URL.createObjectURL(new Blob([content], { type }))
  Object.assign(document.createElement('a'), { href, download: name }).click()
  setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_URL_LIFETIME_MS)
}
