// The messages of the lazily loaded screens in the current language, including those of the first screen.

import { computed } from '@preact/signals'
import { lazyEn } from '../locales/lazy-en.ts'
import { lazyEs } from '../locales/lazy-es.ts'
import { language, messages } from './preferences.ts'
import { agent } from './store.ts'

export const lazyMessages = computed(() => ({
  ...messages.value,
  ...(language.value === 'es' ? lazyEs : lazyEn),
}))

/** Under `skep start`, the agent's options in a hint are environment variables instead of flags. */
export function withAgentOptionNames(hint: string): string {
  return agent.value?.cluster
    ? hint.replace(
        /--([a-z-]+)/g,
        (_, flag: string) => `SKEP_AGENT_${flag.toUpperCase().replaceAll('-', '_')}`,
      )
    : hint
}
