// The field that filters the torrents by name or info-hash.

import { messages } from '../state/preferences.ts'
import { changeSelection, selection } from '../state/store.ts'
import { Icon } from './icon.tsx'

export const SearchField = () => (
  <label class="search">
    <Icon name="search" />
    <input
      type="search"
      value={selection.value.search}
      placeholder={messages.value.search}
      aria-label={messages.value.search}
      aria-keyshortcuts="Control+K"
      title="Ctrl K"
      onInput={({ currentTarget }) => changeSelection({ search: currentTarget.value })}
    />
  </label>
)
