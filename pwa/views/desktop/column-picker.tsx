// A popover in which the user chooses the table's columns.

import { Switch } from '../../components/switch.tsx'
import { messages } from '../../state/preferences.ts'
import { ALL_COLUMNS, chosenColumns, showColumn } from './columns.tsx'
import '../../styles/screens.css'

export function ColumnPicker() {
  const t = messages.value
  return (
    <fieldset id="columns" popover="auto" aria-label={t.chooseColumns}>
      {ALL_COLUMNS.filter((name) => name !== 'name').map((name) => (
        <Switch
          key={name}
          name={t.columns[name]}
          on={chosenColumns.value.includes(name)}
          onChange={(on) => showColumn(name, on)}
        />
      ))}
    </fieldset>
  )
}
