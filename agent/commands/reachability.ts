// Formats for the terminal who can reach the agent and the torrents that it publishes.

import { agentOptionName } from '@skep/runtime/options/agent-flags.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import type { PublishReport } from '@skep/wire/agent/control.ts'
import type { Reachability, ReachabilityState } from '@skep/wire/agent/reachability.ts'
import { formatNumber } from '@skep/wire/format.ts'

const TEXTS: Readonly<Record<ReachabilityState, readonly [verdict: string, advice: string]>> = {
  reachable: ['working', 'A peer has connected from the Internet.'],
  mapped: ['forwarded', 'The router forwards the port. No peer has connected from the Internet yet.'],
  'public-address': ['not confirmed', 'No peer has connected yet. Check that the firewall allows the port.'],
  searching: ['not confirmed', 'The agent is asking the router to forward the port.'],
  'mapping-failed': [
    'probably blocked',
    'Turn on UPnP or NAT-PMP on the router, or forward the listen port (TCP and UDP).',
  ],
  'mapping-off': [
    'not confirmed',
    'Forward the listen port (TCP and UDP) on the router or VPN, or set --port-mapping to on.',
  ],
  'double-nat': [
    'probably blocked',
    'The router is behind another NAT. Forward the port there too, or ask your provider for a public address.',
  ],
  loopback: ['blocked', 'The agent listens only on loopback. Change --listen-host.'],
  proxied: ['blocked', 'With --proxy, the agent can only connect to other peers.'],
}

export function formatReachabilitySummary({ state }: Reachability): string {
  return `incoming connections ${TEXTS[state][0]}`
}

/** Returns the output of `skep agent network`. */
export function formatReachability(
  reachability: Reachability,
  listenPort: number,
  isUnderStart: boolean,
): string {
  const { state, localAddress, mapping, problem } = reachability
  const lines = [
    formatReachabilitySummary(reachability),
    state !== 'proxied' && `  listen port ${listenPort}${localAddress ? ` on ${localAddress}` : ''}`,
    mapping &&
      `  mapped with ${mapping.protocol} to ${mapping.externalAddress ?? 'an unknown address'}: ` +
        `TCP port ${mapping.tcpPort}, ${mapping.udpPort ? `UDP port ${mapping.udpPort}` : 'no UDP port'}`,
    problem && `  ${problem}`,
    TEXTS[state][1].replace(/--([a-z-]+)/, (_, flag: string) => agentOptionName(flag, isUnderStart)),
  ]
  return lines.flatMap((line) => (line ? sanitizeForTerminal(line) : [])).join('\n')
}

/** Returns the lines that `skep share` and `skep agent publish` print beside a link. */
export function formatPublishReport(report: PublishReport): string[] {
  const { dht, skipped, skippedCount } = report
  return [
    ...formatAudience(report),
    dht
      ? 'Skep will try to announce it on the public DHT, where others can find it without the link.'
      : 'It is not announced on the public DHT.',
    ...(skippedCount > 0
      ? [
          `Skipped hidden files, system files, links and empty folders: ${formatFirstPaths(skipped, skippedCount)}`,
        ]
      : []),
  ]
}

const MAX_PATHS_SHOWN = 10

/** Returns the first of `count` untrusted paths, and the number of the others. */
export function formatFirstPaths(paths: readonly string[], count = paths.length): string {
  const shown = paths.slice(0, MAX_PATHS_SHOWN).map(sanitizeForTerminal)
  if (count > shown.length) shown.push(`${formatNumber(count - shown.length)} more`)
  return shown.join(', ')
}

/** Says who can download. The agent cannot observe a firewall, so it never promises a connection. */
function formatAudience({ audience, reachability }: PublishReport): string[] {
  const { state, localAddress } = reachability
  if (audience === 'link-address')
    return ['Those who can reach the address in this link can download with it.']
  if (state === 'proxied')
    return ['Through a proxy, only recipients that accept connections can download. Skep has no relay.']
  if (audience === 'machine') return ['Only programs on this machine can download with this link.']
  if (audience === 'everyone')
    return [
      `People on the Internet can probably download with this link. ${TEXTS[state ?? 'public-address'][1]}`,
    ]
  const cause =
    localAddress === null ? 'this machine has no IPv4 route to the Internet' : BLOCKING_CAUSES[state!]
  return [
    'Devices on this network can probably download with this link.',
    ...(cause ? [`Others are probably blocked: ${cause}. Skep has no relay.`] : []),
  ]
}

const BLOCKING_CAUSES: Partial<Record<ReachabilityState, string>> = {
  'mapping-off': 'the router was not asked to forward a port',
  searching: 'the router has not forwarded a port yet',
  'mapping-failed': 'the router did not forward a port',
  'double-nat': 'the router is behind another NAT',
}
