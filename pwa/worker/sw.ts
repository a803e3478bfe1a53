// The service worker. It precaches the app for offline use, and handles shares from other apps and push
// messages. It does not cache agent data, which the app keeps in IndexedDB.

import { precacheAndRoute } from 'workbox-precaching'
import { registerRoute } from 'workbox-routing'
import { BASE_PATH } from '../storage/base-url.ts'
import { handlePushEvents } from './notifications.ts'
import { SHARE_TARGET_CACHE, SKIP_WAITING_MESSAGE } from './shared.ts'

declare const self: ServiceWorkerGlobalScope & {
  readonly __WB_MANIFEST: { url: string; revision: string | null }[]
}

/** Maximum number of files per share. */
const MAX_SHARED_FILES = 10_000

handlePushEvents()
// The query of a launch is for the app. Requests for other paths, especially media, go to the agent.
precacheAndRoute(self.__WB_MANIFEST, { ignoreURLParametersMatching: [/./] })
registerRoute(`${BASE_PATH}/share`, ({ request }) => handleShareTarget(request), 'POST')
self.addEventListener('message', ({ data }) => {
  if (data === SKIP_WAITING_MESSAGE) void self.skipWaiting()
})

/** Web Share Target handler: stores the shared content in a cache and redirects to the app. */
async function handleShareTarget(request: Request): Promise<Response> {
  const form = await request.formData()
  const cache = await caches.open(SHARE_TARGET_CACHE)
  const text = ['title', 'text', 'url'].map((name) => form.get(name)).filter(Boolean)
  if (text.length > 0) await cache.put('/shared/text', new Response(text.join('\n')))
  const files = form.getAll('torrents').filter((each) => each instanceof File)
  for (const [i, file] of files.slice(0, MAX_SHARED_FILES).entries())
    await cache.put(
      `/shared/${i}`,
      new Response(file, { headers: { 'x-name': encodeURIComponent(file.name) } }),
    )
  return Response.redirect('./?shared', 303)
}
