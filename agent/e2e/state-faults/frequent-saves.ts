// Preloaded into the agent, so that it saves its counters every second instead of every five minutes.

const SAVE_INTERVAL_MS = 5 * 60_000
const original = setInterval

Object.assign(globalThis, {
  setInterval: (callback: (...args: unknown[]) => void, ms: number, ...args: unknown[]) =>
    original(callback, ms === SAVE_INTERVAL_MS ? 1000 : ms, ...args),
})
