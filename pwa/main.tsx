// Entry point of the web UI. It renders the cached state first and then connects to the agent.

import { render } from 'preact'
import { App, loadFirstScreen, preloadNextScreen } from './app.tsx'
import { openPreferences } from './state/preferences.ts'
import { startStore } from './state/start.ts'
import './styles/tokens.css'
import './styles/frame.css'
import './styles/transfers.css'

/** Delay before preloading, so that the first screen has the network to itself, in milliseconds. */
const PRELOAD_DELAY_MS = 500

// If this fails, the screen shows the error and tries again.
const firstScreen = loadFirstScreen().catch(() => {})
await openPreferences()
await startStore()
await firstScreen
render(<App />, document.getElementById('app')!)
void import('./state/after-first-render.ts')
setTimeout(() => void preloadNextScreen().catch(() => {}), PRELOAD_DELAY_MS)
