// Opens a link in the user's browser.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { registryDir } from './instances.ts'

/**
 * Starts the browser, and resolves to false if there is no display or no program to open it. Other users can
 * read command lines, so the browser gets a private HTML file in `dir` that redirects to `url`.
 */
export async function openInBrowser(url: string, dir = registryDir()): Promise<boolean> {
  const { DISPLAY, WAYLAND_DISPLAY, SSH_CONNECTION } = process.env
  const native = ({ darwin: 'open', win32: 'explorer' } as Record<string, string>)[process.platform]
  if (native ? SSH_CONNECTION : !DISPLAY && !WAYLAND_DISPLAY) return false
  try {
    const page = join(dir, 'open.html')
    mkdirSync(dir, { recursive: true, mode: 0o700 })
    writeFileSync(page, `<meta http-equiv="refresh" content="0;url=${url.replaceAll('"', '%22')}">`, {
      mode: 0o600,
    })
    await once(spawn(native ?? 'xdg-open', [page], { stdio: 'ignore', detached: true }), 'spawn')
    return true
  } catch {
    return false
  }
}
