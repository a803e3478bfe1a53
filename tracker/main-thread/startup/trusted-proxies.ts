// Loads the networks of `--trusted-proxies` and `--trusted-proxies-file`, and reloads the file. The file has
// the format of `--deny-networks`. An invalid file is rejected as a whole, and the previous networks stay
// active.

import type { Logger } from '@skep/runtime/log.ts'
import { parseNetworks } from '@skep/wire/net/network.ts'
import { parseListFile } from '../../admin/access/file.ts'
import { NETWORK_ENTRY_TYPE } from '../../admin/access/info-hash-list.ts'
import type { TrackerConfig } from '../../config/options.ts'
import { ForwardingWarnings } from '../../frontend/http/request/forwarding-warnings.ts'
import { MAX_TRUSTED_PROXY_NETWORKS, TrustedProxies } from '../../threads/trusted-proxies.ts'
import { openWatchedFile } from './watched-file.ts'

const FLAG = '--trusted-proxies-file'
const MAX_FILE_BYTES = 4 * 1024 * 1024

/**
 * Returns the trusted proxies, which follow the file until `stop` is called, and the warnings about them.
 * Rejects with ReplicaFailed.
 */
export async function openTrustedProxies(config: TrackerConfig, log: Logger, signal: AbortSignal) {
  const { trustedProxiesFile: path } = config
  const fixed = Buffer.concat(parseNetworks(config.trustedProxies))
  const trustedProxies = new TrustedProxies().replace(fixed)
  const forwardingWarnings = new ForwardingWarnings(trustedProxies, (warning) => log.warn(warning))
  const limit = MAX_TRUSTED_PROXY_NETWORKS - config.trustedProxies.length
  let activeCount = 0
  const reject = (problem: string): never => {
    throw new Error(`${FLAG} ${path}: ${problem}`)
  }
  const apply = async (text: string): Promise<void> => {
    const read = await parseListFile(text, activeCount, NETWORK_ENTRY_TYPE)
    if (!read.ok) return reject(read.errors.join('; '))
    const { packedEntries, entryCount } = read.entries
    if (entryCount > limit) reject(`the file has ${entryCount} networks, but the limit is ${limit}`)
    trustedProxies.replace(Buffer.concat([fixed, packedEntries]))
    activeCount = entryCount
    log.info({ file: path, entries: entryCount }, `${FLAG}: list applied`)
  }
  const file = path === null ? null : await openWatchedFile(FLAG, path, MAX_FILE_BYTES, apply, signal)
  if (file !== null) file.onError = (error) => log.warn(`${error}; keeping the current list`)
  return {
    forHttp: { trustedProxies, forwardingWarnings },
    warnings: () => [
      ...(file?.error ? [`${file.error}; keeping the current list`] : []),
      ...forwardingWarnings.warnings(),
    ],
    stop: () => file?.stop(),
  }
}
