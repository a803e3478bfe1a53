// Displays the current toast in a live region, which screen readers announce.

import { messages } from '../state/preferences.ts'
import { toast } from '../state/toast.ts'

export function ToastBar() {
  const now = toast.value
  return (
    <div class="toast" role="status" data-open={now !== null}>
      {now === null ? null : (
        <>
          <span>{now.text}</span>
          {now.undo === undefined ? null : (
            <button
              type="button"
              onClick={() => {
                now.undo?.()
                toast.value = null
              }}
            >
              {messages.value.undo}
            </button>
          )}
        </>
      )}
    </div>
  )
}
