// Installs missing clients: Debian packages when running as root, and libtorrent from PyPI into the tool
// cache. The system's Python is not modified. Installation failures are printed.

import { hasProgram } from '@skep/testing/harness/processes.ts'
import { installLibtorrent, installPackages, LIBTORRENT_VERSION } from '@skep/testing/tools/packages.ts'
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
