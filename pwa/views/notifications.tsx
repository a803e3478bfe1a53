// Settings section for enabling and testing notifications on this device.

import { useEffect, useState } from 'preact/hooks'
import { allow, end, installPrompt, notificationMode, test } from '../state/notifications.ts'
import { Switch } from '../components/switch.tsx'
import { lazyMessages } from '../state/lazy-messages.ts'

const asApp = matchMedia('not (display-mode: browser)')

export function Notifications() {
  const w = lazyMessages.value
  return (
    <fieldset class="notifications">
      <legend>{w.notifications}</legend>
      {!('serviceWorker' in navigator) || !('Notification' in window) ? (
        <p>{w.needsTls}</p>
      ) : asApp.matches ? (
        <Choice />
      ) : (
        <Install />
      )}
    </fieldset>
  )
}

function Install() {
  const w = lazyMessages.value
  const offered = installPrompt.value
  return (
    <>
      <p>{w.installFirst}</p>
      {offered === null ? null : (
        <button type="button" onClick={() => void offered.prompt()}>
          {w.install}
        </button>
      )}
    </>
  )
}

function Choice() {
  const w = lazyMessages.value
  const [message, setMessage] = useState('')
  /** The requested state of the switch while the change is in progress, otherwise null. */
  const [requested, setRequested] = useState<boolean | null>(null)
  const [blocked, setBlocked] = useState(Notification.permission === 'denied')
  const how = notificationMode.value
  const turn = async (on: boolean): Promise<void> => {
    setMessage('')
    setRequested(on)
    try {
      if (on) setBlocked(!(await allow()))
      else await end()
    } catch (error) {
      setMessage((error as Error).message)
    }
    setRequested(null)
  }
  useEffect(() => setMessage(''), [how])
  return (
    <>
      <Switch name={w.tellMe} on={requested ?? how !== 'off'} turn={(on) => void turn(on)} />
      {blocked ? (
        <p class="problem">{w.blocked}</p>
      ) : (
        <ul>
          <li>{w.byAgent}</li>
        </ul>
      )}
      {how === 'page' ? <p class="note">{w.byPage}</p> : how === 'push' ? <p>{w.private}</p> : null}
      {how === 'off' ? null : (
        <button
          type="button"
          disabled={requested !== null}
          onClick={() =>
            void test().then(
              () => setMessage(w.sent),
              (error: Error) => setMessage(error.message),
            )
          }
        >
          {w.sendTest}
        </button>
      )}
      <p role="status">{message}</p>
    </>
  )
}
