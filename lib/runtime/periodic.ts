// Runs periodic tasks from shared timers, so that an idle thread wakes once per second for all of them.

const MAX_TICK_MS = 1000

type Tick = { readonly tasks: Set<() => void>; readonly timer: NodeJS.Timeout }

const ticksByPeriodMs = new Map<number, Tick>()

/**
 * Runs `task` every `periodMs`, until the returned function is called. A period above a second is rounded up
 * to whole seconds, and the first run can be up to a second early. The process does not stay alive for it.
 */
export function repeatEvery(periodMs: number, task: () => unknown): () => void {
  const tickMs = Math.min(periodMs, MAX_TICK_MS)
  const { tasks, timer } = ticksByPeriodMs.get(tickMs) ?? startTick(tickMs)
  let ticks = 0
  const onTick = (): void => {
    if (++ticks % Math.ceil(periodMs / tickMs) === 0) task()
  }
  tasks.add(onTick)
  return () => {
    if (!tasks.delete(onTick) || tasks.size > 0) return
    clearInterval(timer)
    ticksByPeriodMs.delete(tickMs)
  }
}

function startTick(tickMs: number): Tick {
  const tasks = new Set<() => void>()
  const runTasks = (): void => {
    // A task may start or stop others.
    for (const task of [...tasks]) if (tasks.has(task)) task()
  }
  const tick = { tasks, timer: setInterval(runTasks, tickMs).unref() }
  ticksByPeriodMs.set(tickMs, tick)
  return tick
}
