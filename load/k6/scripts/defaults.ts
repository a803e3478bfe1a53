// The default target and rate of each scenario, and what its rate counts. The scenarios and the report of
// `npm run k6` both read them.

export const DEFAULT_TARGETS = {
  udp: 'udp://127.0.0.1:6969/announce',
  http: 'http://127.0.0.1:8168/announce',
  websocket: 'ws://127.0.0.1:8168/announce',
}

/** Returns the default rate per second of each scenario, for a test that lasts `seconds`. */
export function defaultRates(seconds: number) {
  return {
    abuse: { rate: 5000, unit: 'abusive requests' },
    churn: { rate: 500, unit: 'joins' },
    'flash-crowd': { rate: 100_000 / seconds, unit: 'joins' },
    http: { rate: 200, unit: 'announces' },
    life: { rate: 20, unit: 'lifecycles' },
    'scrape-storm': { rate: 2000, unit: 'scrapes' },
    sessions: { rate: 200, unit: 'joins' },
    steady: { rate: 2000, unit: 'announces' },
    websocket: { rate: 50, unit: 'connections' },
  }
}

export type ScenarioName = keyof ReturnType<typeof defaultRates>
