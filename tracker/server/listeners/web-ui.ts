// Serves the web UI on the HTTP port: the cluster UI at /app, and the UI for relayed agents. The agent's
// service worker and manifest are not served here, because they belong to the agent's own origin.

import { AGENTS_PATH } from '@skep/wire/agent/control-socket.ts'
import { WebUiFiles } from '../../../pwa/files.ts'
import type { Page } from '../../frontend/http/pages/pages.ts'

const PAGES: Readonly<Record<string, string>> = { '/app': '/tracker.html', [AGENTS_PATH]: '/index.html' }
const ASSET_PATHS = /^\/(assets\/|icon)/

/** The web UI's static files. They are loaded on first use, because most trackers only receive announces. */
let files: WebUiFiles | null = null

/** Returns the web UI file at `path`, or null if there is none. */
export function webUiFile(path: string, encodings: string): Page | null {
  const file = PAGES[path] ?? (ASSET_PATHS.test(path) ? path : null)
  if (file === null) return null
  files ??= new WebUiFiles()
  const requestHeaders = { encoding: encodings, etag: '' }
  const response = files.answer(file, requestHeaders)
  if (response === null) return null
  const { 'content-type': type = '', ...fields } = response.headers
  return { status: 200, type, body: response.body, fields, omitDefaultFields: true }
}
