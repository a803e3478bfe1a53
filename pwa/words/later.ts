// The lazily loaded messages in the current language.

import { computed } from '@preact/signals'
import { language } from '../preferences.ts'
import { lazyEn } from './later-en.ts'
import { lazyEs } from './later-es.ts'

export const lazyMessages = computed(() => (language.value === 'es' ? lazyEs : lazyEn))
