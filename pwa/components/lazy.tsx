// Lazy loading of screens, which keeps the first load small. A screen that is already loaded renders
// synchronously.

import type { ComponentType } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { messages } from '../state/preferences.ts'

type ComponentLoader<Props> = () => Promise<ComponentType<Props>>

/** Retry interval in milliseconds. */
const RETRY_DELAY_MS = 3000
const loadedComponents = new Map<unknown, unknown>()

/** Loads a screen, possibly ahead of time. */
export async function fetchScreen<Props>(load: ComponentLoader<Props>): Promise<void> {
  if (!loadedComponents.has(load)) loadedComponents.set(load, await load())
}

/**
 * Renders a lazily loaded screen. `load` must keep its identity between renders. Other props go to the
 * screen.
 */
export function Lazy<Props extends object>({
  load,
  ...props
}: Props & { readonly load: ComponentLoader<Props> }) {
  /** The state is a new object each time, so that every completed load triggers a render. */
  const [{ failed }, setState] = useState({ failed: false })
  const Screen = loadedComponents.get(load) as ComponentType<Props> | undefined
  useEffect(() => {
    // Check what was rendered, not the cache: a preload may have finished since the render.
    if (Screen !== undefined) return
    fetchScreen(load).then(
      () => setState({ failed: false }),
      () => {
        setState({ failed: true })
        setTimeout(reloadWhenReachable, RETRY_DELAY_MS)
      },
    )
  }, [load])
  if (Screen !== undefined) return <Screen {...(props as unknown as Props)} />
  return failed ? <p role="alert">{messages.value.offline}</p> : <div aria-busy="true" />
}

/**
 * A load fails if the server is down or has a newer version. Reloads the app as soon as the server responds.
 */
async function reloadWhenReachable(): Promise<void> {
  const response = await fetch(location.pathname, { method: 'HEAD', cache: 'no-store' }).catch(() => null)
  if (response?.ok) location.reload()
  else setTimeout(reloadWhenReachable, RETRY_DELAY_MS)
}
