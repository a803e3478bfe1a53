// Implements `skep swarms show`, which prints one swarm with its peers, once or live. An ambiguous info hash
// prefix is an error.

import { ExitError, UsageError } from '@skep/runtime/command.ts'
import { truncateToColumns } from '@skep/runtime/terminal/screen.ts'
import { readInfoHash } from '@skep/wire/bittorrent/info-hash.ts'
import type { FailoverClient, SwarmsContext } from './api-client.ts'
import { peerJson, swarmJson } from './json.ts'
import { formatSwarmDetails } from './rows.ts'
import { showLiveSwarms } from './screen.ts'
import { WatchedSwarms } from './swarm-state.ts'
import { watchSwarmsWithRetry } from './watch.ts'

/** Maximum number of swarms that are fetched to resolve an info hash prefix. */
const MAX_PREFIX_MATCHES = 100

/** Prints the swarm. Rejects with `ExitError`. */
export async function showSwarm(context: SwarmsContext, entry: string): Promise<void> {
  const { service, options, printResult, signal } = context
  const digits = readInfoHash(entry) ?? (await resolveInfoHashPrefix(service, entry))
  const events = watchSwarmsWithRetry(
    service,
    { infoHashes: [Uint8Array.fromHex(digits)], peers: true },
    signal,
  )
  if (options.watch)
    return await showLiveSwarms(context, events, (state, columns) => {
      const swarm = state.swarmsByInfoHash.get(digits)
      const text =
        swarm === undefined
          ? `No swarm ${digits}`
          : formatSwarmDetails(swarm, state.peersByInfoHash.get(digits))
      return text.split('\n').map((line) => truncateToColumns(line, columns))
    })
  const state = new WatchedSwarms()
  for await (const event of events) {
    if (event.kind === 'disconnected') throw new ExitError(event.reason)
    if (state.apply(event.message)) break
  }
  const swarm = state.swarmsByInfoHash.get(digits)
  if (swarm === undefined) throw new ExitError(`there is no swarm ${digits}`)
  const swarmPeers = state.peersByInfoHash.get(digits)
  const details = {
    ...swarmJson(swarm),
    peers: swarmPeers?.peers.map(peerJson) ?? [],
    moreCount: swarmPeers?.moreCount ?? 0,
  }
  printResult(details, formatSwarmDetails(swarm, swarmPeers))
}

/** Returns the one info hash that starts with `prefix`. Narrow terminals show only such prefixes. */
async function resolveInfoHashPrefix(service: FailoverClient, prefix: string): Promise<string> {
  const filter = prefix.toLowerCase()
  if (!/^[0-9a-f]{4,39}$/.test(filter))
    throw new UsageError(
      `"${prefix}" is not an info-hash: expected 40 hex digits, a prefix of at least 4, or a magnet link`,
    )
  const { swarms } = await service.call((client) =>
    client.listSwarms({ filter, pageSize: MAX_PREFIX_MATCHES }),
  )
  const found = swarms.map(({ infoHash }) => infoHash.toHex()).filter((digits) => digits.startsWith(filter))
  if (found.length === 1) return found[0]!
  throw new ExitError(
    found.length === 0
      ? `no info-hash starts with ${filter}`
      : `${found.length} info-hashes start with ${filter}; give more digits`,
  )
}
