// A button that copies text to the clipboard and shows whether that worked.

import { useEffect, useState } from 'preact/hooks'
import { lazyMessages } from '../state/lazy-messages.ts'

/** Time for which the outcome replaces the label, in milliseconds. */
const OUTCOME_DURATION_MS = 3000

type Props = { readonly text: string; readonly name?: string; readonly isPrimary?: boolean }

export function CopyButton({ text, name = lazyMessages.value.copy, isPrimary }: Props) {
  const [outcome, setOutcome] = useState<'copied' | 'copyFailed' | null>(null)
  useEffect(() => {
    const timer = setTimeout(() => setOutcome(null), OUTCOME_DURATION_MS)
    return () => clearTimeout(timer)
  }, [outcome])
  return (
    <button
      type="button"
      class={isPrimary ? 'primary' : undefined}
      aria-live="polite"
      onClick={async () => setOutcome((await copyText(text)) ? 'copied' : 'copyFailed')}
    >
      {outcome === null ? name : lazyMessages.value[outcome]}
    </button>
  )
}

/**
 * Resolves to true on success. The Clipboard API needs a secure context, which an agent on plain HTTP lacks.
 */
export async function copyText(text: string): Promise<boolean> {
  if (navigator.clipboard)
    return await navigator.clipboard.writeText(text).then(
      () => true,
      () => false,
    )
  let isCopied = false
  const supplyText = (event: ClipboardEvent): void => {
    event.preventDefault()
    event.clipboardData?.setData('text/plain', text)
    isCopied = event.clipboardData !== null
  }
  document.addEventListener('copy', supplyText)
  document.execCommand('copy')
  document.removeEventListener('copy', supplyText)
  return isCopied
}
