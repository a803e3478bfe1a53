// The lazily loaded messages in the current language.

import { computed } from '@preact/signals'
import { lazyEn } from '../locales/lazy-en.ts'
import { lazyEs } from '../locales/lazy-es.ts'
import { language } from './preferences.ts'

export const lazyMessages = computed(() => (language.value === 'es' ? lazyEs : lazyEn))
