// The line of an empty screen that names the demo.

import { messages } from '../state/preferences.ts'

export function DemoHint() {
  // The message has its commands in backticks.
  const parts = messages.value.demoHint.split('`')
  return <p class="demo-hint">{parts.map((part, i) => (i % 2 ? <code key={part}>{part}</code> : part))}</p>
}
