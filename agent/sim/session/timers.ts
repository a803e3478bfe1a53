// Puts the timers of this process on a virtual clock, so that the session's own code runs in simulated time.

import fs from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import timers from 'node:timers/promises'
import type { MemberClock, Timer } from '@skep/testing/sim/clock.ts'

/** Resolves after a turn of the real event loop, also while the timers are replaced. */
export const turn = timers.setImmediate

/** Replaces the timers until the result is disposed. `statfs` reports free space at once. */
export function useVirtualTimers(clock: MemberClock): Disposable {
  const schedule = (repeats: boolean) => (run: () => void, ms: number) => {
    let timer: Timer
    const refresh = (): void => {
      timer = clock.after(ms, () => {
        if (repeats) refresh()
        run()
      })
    }
    refresh()
    return { refresh, cancel: () => clock.cancel(timer) }
  }
  const cancel = (timer?: { cancel(): void }): void => timer?.cancel()
  const sleep = (ms: number, value: unknown) =>
    new Promise((resolve) => clock.after(ms, () => resolve(value)))
  const replacements: [object, object][] = [
    [
      globalThis,
      {
        setTimeout: schedule(false),
        setInterval: schedule(true),
        clearTimeout: cancel,
        clearInterval: cancel,
      },
    ],
    [
      timers,
      {
        setTimeout: sleep,
        // On the real event loop, the work of a process would continue after its crash.
        setImmediate: (value: unknown) => sleep(0, value),
      },
    ],
    [fs, { statfs: async () => ({ bavail: 2 ** 30, bsize: 4096, blocks: 2 ** 30 }) }],
  ]
  const originals = replacements.map(([target, values]): [object, object] => [
    target,
    Object.fromEntries(Object.keys(values).map((key) => [key, Reflect.get(target, key)])),
  ])
  const apply = (list: typeof replacements): void => {
    for (const [target, values] of list) Object.assign(target, values)
    syncBuiltinESMExports()
  }
  apply(replacements)
  return { [Symbol.dispose]: () => apply(originals) }
}
