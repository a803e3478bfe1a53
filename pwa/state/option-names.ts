// Names the agent's options in a message as the user must set them.

import { agent } from './store.ts'

/** Under `skep start`, the agent's options in a hint are environment variables instead of flags. */
export function withAgentOptionNames(hint: string): string {
  return agent.value?.cluster
    ? hint.replace(
        /--([a-z-]+)/g,
        (_, flag: string) => `SKEP_AGENT_${flag.toUpperCase().replaceAll('-', '_')}`,
      )
    : hint
}
