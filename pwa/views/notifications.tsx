// Settings section for enabling and testing notifications on this device.

import { useEffect, useState } from 'preact/hooks'
import { Switch } from '../components/switch.tsx'
import { lazyMessages } from '../state/lazy-messages.ts'
import { end, installPrompt, notificationMode, requestPermission, test } from '../state/notifications.ts'

const isInstalled = matchMedia('not (display-mode: browser)')

export function Notifications() {
  const t = lazyMessages.value
  return (
    <fieldset class="notifications">
      <legend>{t.notifications}</legend>
      {!('serviceWorker' in navigator) || !('Notification' in window) ? (
        <p>{t.needsTls}</p>
      ) : isInstalled.matches ? (
        <Choice />
      ) : (
        <Install />
      )}
    </fieldset>
  )
}

function Install() {
  const t = lazyMessages.value
  const offered = installPrompt.value
  return (
    <>
      <p>{t.installFirst}</p>
      {offered === null ? null : (
        <button type="button" onClick={() => void offered.prompt()}>
          {t.install}
        </button>
      )}
    </>
  )
}

function Choice() {
  const t = lazyMessages.value
  const [message, setMessage] = useState('')
  /** The requested state of the switch while the change is in progress, otherwise null. */
  const [requested, setRequested] = useState<boolean | null>(null)
  const [blocked, setBlocked] = useState(Notification.permission === 'denied')
  const mode = notificationMode.value
  const toggle = async (on: boolean): Promise<void> => {
    setMessage('')
    setRequested(on)
    try {
      if (on) setBlocked(!(await requestPermission()))
      else await end()
    } catch (error) {
      setMessage((error as Error).message)
    }
    setRequested(null)
  }
  useEffect(() => setMessage(''), [mode])
  return (
    <>
      <Switch
        name={t.enableNotifications}
        on={requested ?? mode !== 'off'}
        onChange={(on) => void toggle(on)}
      />
      {blocked ? (
        <p class="problem">{t.notificationsBlocked}</p>
      ) : (
        <ul>
          <li>{t.notificationSource}</li>
        </ul>
      )}
      {mode === 'page' ? (
        <p class="note">{t.pushUnavailable}</p>
      ) : mode === 'push' ? (
        <p>{t.notificationsEncrypted}</p>
      ) : null}
      {mode === 'off' ? null : (
        <button
          type="button"
          disabled={requested !== null}
          onClick={() =>
            void test().then(
              () => setMessage(t.testSent),
              (error: Error) => setMessage(error.message),
            )
          }
        >
          {t.sendTest}
        </button>
      )}
      <p role="status">{message}</p>
    </>
  )
}
