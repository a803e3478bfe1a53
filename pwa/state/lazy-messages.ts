// The messages of the lazily loaded screens in the current language, including those of the first screen.

import { computed } from '@preact/signals'
import { lazyEn } from '../locales/lazy-en.ts'
import { lazyEs } from '../locales/lazy-es.ts'
import { language, messages } from './preferences.ts'

export const lazyMessages = computed(() => ({
  ...messages.value,
  ...(language.value === 'es' ? lazyEs : lazyEn),
}))
