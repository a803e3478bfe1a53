// Installs missing clients: Debian packages when running as root, and libtorrent from PyPI into the tool
// cache. The system's Python is not modified. Installation failures are printed.

import { spawnSync } from 'node:child_process'
import { hasProgram } from '@skep/testing/harness/processes.ts'
import { installLibtorrent, LIBTORRENT_VERSION } from '@skep/testing/tools/packages.ts'
import { detectClients, LIBTORRENT_DIR_VARIABLE } from './programs.ts'

export async function installClients(print: (line: string) => void): Promise<void> {
  if (hasProgram('python3'))
    await installLibtorrent()
      .then((folder) => {
        process.env[LIBTORRENT_DIR_VARIABLE] = folder
      })
      .catch((error: Error) => print(`cannot install libtorrent ${LIBTORRENT_VERSION}: ${error.message}`))
  installPackages(
    detectClients().missing.flatMap(({ client }) => client.debian ?? []),
    print,
  )
}

/**
 * Installs Debian packages. Does nothing without root or apt-get, and the tests that need them are then
 * skipped.
 */
export function installPackages(packages: readonly string[], print: (line: string) => void): void {
  if (packages.length === 0 || process.getuid?.() !== 0 || !hasProgram('apt-get')) return
  print(`installing ${packages.join(', ')}`)
  spawnSync('apt-get', ['update', '-qq'], { stdio: 'ignore' })
  const done = spawnSync('apt-get', ['install', '-y', '-qq', '--no-install-recommends', ...packages], {
    env: { ...process.env, DEBIAN_FRONTEND: 'noninteractive' },
    encoding: 'utf8',
  })
  if (done.status !== 0)
    print(`apt-get could not install the clients: ${done.stderr.trim().split('\n').at(-1)}`)
}
