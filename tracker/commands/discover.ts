// Implements `skep discover`, which finds trackers on the local network by multicast. If it finds none, it
// prints what to check.

import { ExitError, newCommand } from '@skep/runtime/command.ts'
import { OK, UNAVAILABLE } from '@skep/runtime/exit-codes.ts'
import { durationBetween, parseArgument } from '@skep/runtime/options/arguments.ts'
import { addFlags, resolveConfig } from '@skep/runtime/options/flags.ts'
import { createInvocation } from '@skep/runtime/subcommand.ts'
import { skepCommand } from '@skep/runtime/terminal/shell-quote.ts'
import { type DiscoveredCluster, discoverClusters } from '../multicast/discovery-client.ts'
import { listMulticastInterfaces } from '../multicast/links.ts'
import { DISCOVER_COMMAND_OPTION_KEYS, OPTION_TABLE } from '../multicast/options.ts'

/** Default of `--timeout`. It outlasts a leader election, during which no multicast sidecar responds. */
const DEFAULT_DISCOVERY_TIMEOUT = '5s'
const MAX_DISCOVERY_TIMEOUT_MS = 600_000

export async function discoverCommand(args: string[]): Promise<number> {
  const command = addFlags(
    newCommand('skep discover', 'Find trackers on the local network, by multicast.'),
    OPTION_TABLE,
    DISCOVER_COMMAND_OPTION_KEYS,
  )
    .option('--timeout <duration>', 'How long to wait for the first response.', DEFAULT_DISCOVERY_TIMEOUT)
    .option('--json', 'Print JSON: an array of clusters.')
  await command.parseAsync(args, { from: 'user' })
  const { config } = resolveConfig(command, OPTION_TABLE, process.env)
  const { options, printResult } = createInvocation(command.opts())
  const timeoutMs = parseArgument('--timeout', options.timeout, durationBetween(1, MAX_DISCOVERY_TIMEOUT_MS))!
  const links = listMulticastInterfaces(config.interfaces)
  const names = links.map(({ name }) => name).join(', ')
  if (links.length === 0)
    throw new ExitError(
      config.interfaces.length === 0
        ? 'no interface has a default route; select one with --interface'
        : `--interface ${config.interfaces.join(',')}: no such interface is up`,
      UNAVAILABLE,
    )
  let reason = `no tracker responded on ${names}`
  const found = await discoverClusters(links, config, timeoutMs).catch((error: Error) => {
    reason = `cannot send on ${names}: ${error.message}`
    return []
  })
  printResult(found, found.length === 0 ? [] : found.map(formatCluster).join('\n'))
  if (found.length > 0) return OK
  throw new ExitError(
    `${reason}. Check that each replica has a sidecar on that network (${skepCommand()} multicast) and that this machine's firewall allows UDP from port ${(config.group ?? config.group6)?.port}, or try another --interface`,
    UNAVAILABLE,
  )
}

function formatCluster({ cluster, leader, leaderId, members, announceList }: DiscoveredCluster): string {
  const urls = announceList.map((tier) => `  ${tier.join('\n  ')}\n`).join('')
  const leaderText = leaderId === 0 ? leader : `${leader} (ID ${leaderId})`
  return `cluster ${cluster}: leader ${leaderText}, members ${members.join(', ')}\n${urls}`
}
