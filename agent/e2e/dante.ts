// Runs Debian's dante-server, a SOCKS5 proxy, with password authentication. It needs root.

import { mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Host } from '@skep/testing/harness/network.ts'
import { type Program, startProgram } from '@skep/testing/harness/processes.ts'
import { cacheFolder } from '@skep/testing/tools/cache.ts'
import { unpackDebianPackages } from '@skep/testing/tools/packages.ts'

const CACHE_ENTRY = 'dante-server'
const START_TIMEOUT_MS = 30_000
export const PROXY_PORT = 1080
/** The user name and password, percent-encoded for a URL. */
export const PROXY_CREDENTIALS = 'user:p%40ss%3Aword'
/** The output of `openssl passwd -6 -salt skep p@ss:word`. */
const PASSWORD_HASH =
  '$6$skep$hib297M2hrakinT88SmCYjlmlMQ6Bb3dhvcDSi0MaLlAGPuxCrF9nxxHaN/MxIVhNGNoAEosdYqF0LfBH0Uro/'

/**
 * Unpacks Dante into the tool cache, because installing the package would start a service. Call it outside
 * the test's namespaces, because it may download.
 */
export function installDante(): Promise<string> {
  return unpackDebianPackages(CACHE_ENTRY, ['dante-server', 'libwrap0', 'libnsl2'])
}

/** Returns a command prefix under which a program sees these contents in files of /etc. */
export function withEtcFiles(folder: string, contentsByName: Readonly<Record<string, string>>): string[] {
  const etc = mkdtempSync(join(folder, 'etc-'))
  const mounts = Object.entries(contentsByName).map(([name, text]) => {
    writeFileSync(join(etc, name), `${text}\n`)
    return `mount --bind '${join(etc, name)}' /etc/${name} && `
  })
  return ['unshare', '--mount', 'sh', '-c', `${mounts.join('')}exec "$@"`, '-']
}

/** Starts the proxy on the host. `commands` are the allowed ones, such as `connect udpassociate`. */
export async function startDante(
  host: Host,
  folder: string,
  dnsServer: string,
  commands: string,
): Promise<Program> {
  const root = join(cacheFolder(), CACHE_ENTRY)
  const config = join(folder, 'danted.conf')
  const everywhere = 'from: 0/0 to: 0/0'
  writeFileSync(
    config,
    `logoutput: stderr
    internal: ${host.address4} port = ${PROXY_PORT}
    external: ${host.address4}
    socksmethod: username
    user.privileged: root
    user.unprivileged: root
    client pass { ${everywhere} }
    socks pass { ${everywhere} command: ${commands} }
    socks pass { ${everywhere} command: udpreply }\n`,
  )
  const prefix = withEtcFiles(folder, {
    'resolv.conf': `nameserver ${dnsServer}`,
    passwd: 'root:x:0:0::/:/bin/false\nuser:x:1000:1000::/:/bin/false',
    shadow: `user:${PASSWORD_HASH}:20000::::::`,
  })
  const libraries = join(root, 'usr/lib', process.arch === 'arm64' ? 'aarch64-linux-gnu' : 'x86_64-linux-gnu')
  const dante = [join(root, 'usr/sbin/danted'), '-f', config, '-p', join(folder, 'danted.pid')]
  const program = startProgram([...host.enter, ...prefix, 'env', `LD_LIBRARY_PATH=${libraries}`, ...dante], {
    log: join(folder, `dante-${commands.replaceAll(' ', '-')}.log`),
  })
  await program.waitForLog(/running/, START_TIMEOUT_MS)
  return program
}
