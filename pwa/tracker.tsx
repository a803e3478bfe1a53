// Entry point of the web UI that a tracker serves at /app. It has only the cluster screens, requires a
// cluster token and is not installable.

import { render } from 'preact'
import { openCluster } from './cluster/entry.ts'
import { ClusterSignIn } from './cluster/sign-in.tsx'
import { ToastBar } from './components/toast.tsx'
import { openPreferences } from './state/preferences.ts'
import './styles/tokens.css'
import './styles/frame.css'
import './styles/transfers.css'
import './styles/screens.css'

await openPreferences()
await openCluster()
render(
  <>
    <header>
      <a class="brand" href="./">
        Skep
      </a>
    </header>
    <main class="scroll-area">
      <ClusterSignIn />
    </main>
    <ToastBar />
  </>,
  document.getElementById('app')!,
)
