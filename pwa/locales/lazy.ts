// The lazily loaded messages in the current language.

import { computed } from '@preact/signals'
import { language } from '../state/preferences.ts'
import { lazyEn } from './lazy-en.ts'
import { lazyEs } from './lazy-es.ts'

export const lazyMessages = computed(() => (language.value === 'es' ? lazyEs : lazyEn))
