// The agent that this tab shows and sends its commands to.

import { signal } from '@preact/signals'
import type { PairedAgent } from '../storage/indexed-db.ts'

export const currentPairedAgent = signal<PairedAgent | null>(null)
