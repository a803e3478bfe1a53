// Reads the outcome counts of front ends in tests.

import { type RequestCounts, sumRequestCounts, totalOf } from './counts.ts'
import type { OutcomeName } from './outcomes.ts'

type Counted = { readonly requestCounts: RequestCounts | readonly RequestCounts[] }

export function requestCountsOf({ requestCounts }: Counted) {
  return sumRequestCounts([requestCounts].flat())
}

/** Returns the number of announces with this outcome, or with any. */
export function announceCount(counted: Counted, outcome?: OutcomeName): number {
  return totalOf(requestCountsOf(counted).announces, outcome && [outcome])
}
