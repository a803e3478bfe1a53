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

const AUDIENCE_TEXTS = {
  machine: 'Only programs on this machine can download with this link.',
  network: 'Devices on this network can download with this link.',
  everyone: 'Everyone who has this link can download.',
}
const MAX_SKIPPED_PATHS_SHOWN = 10

/** Returns the lines that `skep share` and `skep agent publish` print beside a link. */
export function formatPublishReport({ audience, dht, skipped, skippedCount }: PublishReport): string[] {
  const shown = skipped.slice(0, MAX_SKIPPED_PATHS_SHOWN).map(sanitizeForTerminal)
  if (skippedCount > shown.length) shown.push(`${formatNumber(skippedCount - shown.length)} more`)
  return [
    AUDIENCE_TEXTS[audience],
    dht
      ? 'It is announced on the public DHT, so people elsewhere may find and download it without the link.'
      : 'It is not announced on the public DHT.',
    ...(skippedCount > 0 ? [`Skipped hidden files, system files and links: ${shown.join(', ')}`] : []),
  ]
}
