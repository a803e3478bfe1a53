// Search fields: one for any list, and the one that filters the torrents by name or info-hash.

import { messages } from '../state/preferences.ts'
import { changeSelection, selection } from '../state/store.ts'
import { Icon } from './icon.tsx'

type Props = { value: string; onText(text: string): void; placeholder?: string; title?: string }

export function Search({ onText, ...attributes }: Props) {
  return (
    <label class="search">
      <Icon name="search" />
      <input
        type="search"
        placeholder={messages.value.search}
        aria-label={messages.value.search}
        onInput={({ currentTarget }) => onText(currentTarget.value)}
        {...attributes}
      />
    </label>
  )
}

export function SearchField() {
  return (
    <Search
      value={selection.value.search}
      aria-keyshortcuts="Control+K"
      title="Ctrl K"
      onText={(search) => changeSelection({ search })}
    />
  )
}
