// The periods of a replica's history (the History call).

/** Each period has `steps` samples, which start at multiples of `stepSeconds` in Unix time. */
export const HISTORY_PERIODS = {
  live: { stepSeconds: 5, steps: 60 },
  hour: { stepSeconds: 60, steps: 60 },
  day: { stepSeconds: 900, steps: 96 },
}

export type HistoryPeriod = keyof typeof HISTORY_PERIODS

/** Returns the start of the step that contains a time. Both are in Unix seconds. */
export function stepStartOf(period: HistoryPeriod, seconds: number): number {
  return seconds - (seconds % HISTORY_PERIODS[period].stepSeconds)
}
