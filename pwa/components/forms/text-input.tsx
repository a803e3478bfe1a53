// An input for paths, names and codes, which the browser must not complete or correct.

import type { InputHTMLAttributes } from 'preact'

type Props = InputHTMLAttributes & { readonly onText?: (text: string) => void }

export function TextInput({ onText, ...attributes }: Props) {
  return (
    <input
      autocomplete="off"
      autocapitalize="off"
      spellcheck={false}
      onInput={({ currentTarget }) => onText?.(currentTarget.value)}
      {...attributes}
    />
  )
}
