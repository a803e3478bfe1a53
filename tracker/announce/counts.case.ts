// Reads the outcome counts of front ends in tests.

import { type RequestCounts, sumRequestCounts, totalOf } from './counts.ts'
import type { OutcomeName } from './outcomes.ts'

type Counted = { readonly requestCounts: RequestCounts | readonly RequestCounts[] }

export const requestCountsOf = ({ requestCounts }: Counted) => sumRequestCounts([requestCounts].flat())

/** Returns the number of announces with this outcome, or with any. */
export const announceCount = (counted: Counted, outcome?: OutcomeName): number =>
  totalOf(requestCountsOf(counted).announces, outcome && [outcome])
