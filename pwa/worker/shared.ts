// Constants and types shared by the web UI and its service worker.

import { BASE_PATH } from '../storage/base-url.ts'

/**
 * Name of the cache in which the service worker stores content shared by other apps. An entry with an
 * `x-name` header is a file, and the other is text.
 */
export const SHARE_TARGET_CACHE = `shared${BASE_PATH}`
/** Message that tells a waiting service worker to activate. */
export const SKIP_WAITING_MESSAGE = 'take over'
/** Message sent when a notification is clicked, with the URL fragment to open. */
export type OpenRouteMessage = { readonly open: string }
