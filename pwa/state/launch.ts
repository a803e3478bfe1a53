// Receives magnet links and files that the OS opens with the app or that other apps share (stored by
// pwa/worker/sw.ts until the app runs). Nothing is added automatically: the user confirms it.

import { signal } from '@preact/signals'
import { routeToFragment } from '../model/route.ts'
import { SHARE_TARGET_CACHE } from '../worker/shared.ts'
import { pairFromFragment } from './start.ts'

type LaunchParams = { readonly targetURL?: string; readonly files: readonly { getFile(): Promise<File> }[] }
declare global {
  interface Window {
    /** The Launch Handler API. The first launch is delivered through it too. */
    readonly launchQueue?: { setConsumer(consumer: (launch: LaunchParams) => void): void }
  }
}

/** Files waiting on the add screen or the share screen. */
export const pendingFiles = signal<readonly File[]>([])

export function handleLaunches(): void {
  if (window.launchQueue === undefined) void handleLaunch(location.href, [])
  else {
    window.launchQueue.setConsumer(({ targetURL, files }) => {
      void Promise.all(files.map((file) => file.getFile())).then((read) =>
        handleLaunch(targetURL ?? '', read),
      )
    })
    // A typed URL is not a launch and never reaches the consumer.
    void handleLaunch(location.href, [])
  }
}

async function handleLaunch(address: string, files: readonly File[]): Promise<void> {
  const url = URL.parse(address)
  if (pairFromFragment(url?.hash ?? '')) return
  const params = url?.searchParams
  let text = params?.get('add') ?? ''
  let all = files
  if (params?.has('shared')) {
    const shared = await readSharedFiles()
    all = [...files, ...shared.files]
    text ||= shared.text
  }
  if (text !== '' || all.length > 0) openAddScreen(text, all)
}

/** Opens the add screen with the given text and files, or the share screen if no file is a .torrent file. */
export function openAddScreen(text: string, files: readonly File[]): void {
  pendingFiles.value = files
  const isShare = files.length > 0 && !files.some(({ name, type }) => /torrent$/im.test(`${name}\n${type}`))
  history.replaceState(
    null,
    '',
    location.pathname + (isShare ? '#/publish' : routeToFragment({ screen: 'add', prefill: text })),
  )
  dispatchEvent(new HashChangeEvent('hashchange'))
}

async function readSharedFiles(): Promise<{ text: string; files: File[] }> {
  const cache = await caches.open(SHARE_TARGET_CACHE)
  const found = { text: '', files: [] as File[] }
  for (const request of await cache.keys()) {
    const response = await cache.match(request)
    await cache.delete(request)
    if (response === undefined) continue
    const name = response.headers.get('x-name')
    const blob = await response.blob()
    if (name === null) found.text = await blob.text()
    else found.files.push(new File([blob], decodeURIComponent(name), blob))
  }
  return found
}
