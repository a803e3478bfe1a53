// Parses a Chromium trace into the renderer's main-thread tasks, with their script and layout time.

/** One main-thread task, in milliseconds. `workMs` is the part spent in script, style and layout. */
export type TaskTiming = { readonly ms: number; readonly workMs: number }

/** An event in Trace Event Format. Complete events (`X`) have a start and duration in microseconds. */
type TraceEvent = {
  readonly name: string
  readonly ph: string
  readonly pid: number
  readonly tid: number
  readonly ts: number
  readonly dur?: number
  readonly args?: { readonly name?: string }
}

const TASK_EVENT_NAME = /RunTask$/
const WORK_EVENT_NAMES = new Set([
  'FunctionCall',
  'RunMicrotasks',
  'EvaluateScript',
  'UpdateLayoutTree',
  'Layout',
])

/** Returns the tasks of the busiest renderer. The browser's other renderers are idle. */
export function extractTaskTimings(trace: readonly object[]): TaskTiming[] {
  const events = trace as readonly TraceEvent[]
  const mains = events.filter((each) => each.name === 'thread_name' && each.args?.name === 'CrRendererMain')
  const all = mains.map(({ pid, tid }) =>
    spans(events.filter((each) => each.pid === pid && each.tid === tid && each.ph === 'X')),
  )
  const sum = (tasks: readonly TaskTiming[]): number => tasks.reduce((total, { workMs }) => total + workMs, 0)
  return all.sort((a, b) => sum(b) - sum(a))[0] ?? []
}

function spans(events: readonly TraceEvent[]): TaskTiming[] {
  const sorted = events
    .filter(({ name }) => TASK_EVENT_NAME.test(name) || WORK_EVENT_NAMES.has(name))
    .sort((a, b) => a.ts - b.ts || b.dur! - a.dur!)
  const found: { ms: number; workMs: number }[] = []
  let [taskEnd, workEnd] = [0, 0]
  for (const { name, ts, dur = 0 } of sorted)
    if (TASK_EVENT_NAME.test(name)) {
      if (ts < taskEnd) continue
      taskEnd = ts + dur
      found.push({ ms: dur / 1000, workMs: 0 })
    } else if (ts >= workEnd && found.length > 0) {
      // Nested work is counted once.
      workEnd = ts + dur
      found.at(-1)!.workMs += dur / 1000
    }
  return found
}
