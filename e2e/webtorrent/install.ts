// Finds Chromium, and installs it from Debian when it is missing and this process runs as root.

import { spawnSync } from 'node:child_process'
import { hasProgram } from '@skep/testing/harness/processes.ts'

/** Returns the path of the browser, or undefined if it is missing and cannot be installed. */
export function chromium(print: (line: string) => void): string | undefined {
  const named = ['chromium', 'chromium-browser', 'google-chrome']
  const found = named.find(hasProgram)
  if (found !== undefined || process.getuid?.() !== 0 || !hasProgram('apt-get'))
    return found && resolveProgram(found)
  print('installing chromium')
  spawnSync('apt-get', ['update', '-qq'], { stdio: 'ignore' })
  spawnSync('apt-get', ['install', '-y', '-qq', '--no-install-recommends', 'chromium'], {
    env: { ...process.env, DEBIAN_FRONTEND: 'noninteractive' },
    stdio: 'ignore',
  })
  return hasProgram('chromium') ? resolveProgram('chromium') : undefined
}

const resolveProgram = (program: string): string =>
  spawnSync('sh', ['-c', `command -v ${program}`], { encoding: 'utf8' }).stdout.trim()
