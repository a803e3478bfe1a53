// Parses a Chromium trace into the renderer's main-thread tasks, with their script and layout time.

/** One main-thread task, in milliseconds. `workMs` is the part spent in script, style and layout. */
export type Span = { readonly ms: number; readonly workMs: number }

/** An event in Trace Event Format. Complete events (`X`) have a start and duration in microseconds. */
type Event = {
  readonly name: string
  readonly ph: string
  readonly pid: number
  readonly tid: number
  readonly ts: number
  readonly dur?: number
  readonly args?: { readonly name?: string }
}

const TASK = /RunTask$/
const WORK = new Set(['FunctionCall', 'RunMicrotasks', 'EvaluateScript', 'UpdateLayoutTree', 'Layout'])

/** Returns the tasks of the busiest renderer. The browser's other renderers are idle. */
export function tasksOf(trace: readonly object[]): Span[] {
  const events = trace as readonly Event[]
  const mains = events.filter((each) => each.name === 'thread_name' && each.args?.name === 'CrRendererMain')
  const all = mains.map(({ pid, tid }) =>
    spans(events.filter((each) => each.pid === pid && each.tid === tid && each.ph === 'X')),
  )
  const sum = (tasks: readonly Span[]): number => tasks.reduce((total, { workMs }) => total + workMs, 0)
  return all.sort((a, b) => sum(b) - sum(a))[0] ?? []
}

function spans(events: readonly Event[]): Span[] {
  const sorted = events
    .filter(({ name }) => TASK.test(name) || WORK.has(name))
    .sort((a, b) => a.ts - b.ts || b.dur! - a.dur!)
  const found: { ms: number; workMs: number }[] = []
  let [taskEnd, workEnd] = [0, 0]
  for (const { name, ts, dur = 0 } of sorted)
    if (TASK.test(name)) {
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
