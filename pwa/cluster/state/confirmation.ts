// The question that the web UI asks before a change that rejects or deletes something.

import { signal } from '@preact/signals'

/** `text` is shown in addition to the change's consequences, and makes the web UI ask even without any. */
export type Prompt = { readonly question: string; readonly action: string; readonly text?: string }

export const pendingConfirmation = signal<(Required<Prompt> & { answer(isConfirmed: boolean): void }) | null>(
  null,
)

/** Shows the question, and resolves with true if the user confirms it. It cancels an earlier question. */
export function askForConfirmation(prompt: Required<Prompt>): Promise<boolean> {
  pendingConfirmation.peek()?.answer(false)
  return new Promise((resolve) => {
    const answer = (isConfirmed: boolean): void => {
      if (pendingConfirmation.peek()?.answer === answer) pendingConfirmation.value = null
      resolve(isConfirmed)
    }
    pendingConfirmation.value = { ...prompt, answer }
  })
}
