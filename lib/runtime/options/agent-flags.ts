// The agent options that `skep start` has flags for, and the name by which a hint must refer to an option.

/** For each agent flag: the name of its value and the help text of `skep start --agent-FLAG`. */
export const FLAGS_FORWARDED_TO_AGENT: Readonly<Record<string, readonly [value: string, help: string]>> = {
  'control-host': [
    'address',
    "Address of the agent's web UI; 0.0.0.0 allows other devices. Default: 127.0.0.1.",
  ],
  'control-port': [
    'port',
    "Port for the agent's control API, media and /metrics. Default: 5550, or a free port.",
  ],
  'listen-port': ['port', 'Port on which the agent accepts peers. Default: 6881, or a free port.'],
  'download-dir': ['folder', 'Directory for downloads. Default: ./downloads.'],
  'share-dir': ['folders', 'More directories that the agent may use, separated by commas. Default: none.'],
}

/**
 * Returns how the user sets the agent option `flag`. Under `skep start`, the plain flag is unknown or belongs
 * to the tracker, so the result is `--agent-FLAG` or an environment variable. Only the agent's own process
 * can omit `isUnderStart`.
 */
export function agentOptionName(flag: string, isUnderStart = Boolean(process.env.SKEP_AGENT_BESIDE)): string {
  if (!isUnderStart) return `--${flag}`
  return flag in FLAGS_FORWARDED_TO_AGENT
    ? `--agent-${flag}`
    : `SKEP_AGENT_${flag.toUpperCase().replaceAll('-', '_')}`
}
