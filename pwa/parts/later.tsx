// A screen that is fetched when somebody opens it, so that the first one is light. Once fetched it is drawn
// at once.

import type { ComponentType } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { words } from '../preferences.ts'

type Load<Props> = () => Promise<ComponentType<Props>>

/** Between two tries, milliseconds. */
const RETRY_MS = 3000
const fetched = new Map<unknown, unknown>()

/** Ahead of time, where somebody will most likely want it. */
export async function fetchScreen<Props>(load: Load<Props>): Promise<void> {
  if (!fetched.has(load)) fetched.set(load, await load())
}

/** `load`: the same function each time; what else is given is the screen's. */
export function Later<Props extends object>({ load, ...props }: Props & { readonly load: Load<Props> }) {
  /** An object each time: one screen after the other is drawn once it is there. */
  const [{ failed }, draw] = useState({ failed: false })
  const Screen = fetched.get(load) as ComponentType<Props> | undefined
  useEffect(() => {
    // What was drawn counts, not what is there now: a screen fetched ahead may have come in between.
    if (Screen !== undefined) return
    fetchScreen(load).then(
      () => draw({ failed: false }),
      () => {
        draw({ failed: true })
        setTimeout(renew, RETRY_MS)
      },
    )
  }, [load])
  if (Screen !== undefined) return <Screen {...(props as unknown as Props)} />
  return failed ? <p role="alert">{words.value.offline}</p> : <div aria-busy="true" />
}

/** Nobody is there, or a newer page has taken this one's place: then it is time for that. */
async function renew(): Promise<void> {
  const answer = await fetch(location.pathname, { method: 'HEAD', cache: 'no-store' }).catch(() => null)
  if (answer?.ok) location.reload()
  else setTimeout(renew, RETRY_MS)
}
