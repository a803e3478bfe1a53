// The content of the popover in which the user chooses the table's columns.

import { Switch } from '../../components/switch.tsx'
import { saveWidths } from '../../components/table/resize.ts'
import { lazyMessages } from '../../state/lazy-messages.ts'
import { ALL_COLUMNS, chosenColumns, showColumn } from './columns.tsx'
import '../../styles/screens.css'

export function ColumnPicker() {
  const t = lazyMessages.value
  return (
    <>
      {ALL_COLUMNS.filter((name) => name !== 'name').map((name) => (
        <Switch
          key={name}
          name={t.columns[name]}
          on={chosenColumns.value.includes(name)}
          onChange={(on) => showColumn(name, on)}
        />
      ))}
      <button type="button" onClick={() => saveWidths({})}>
        {t.resetWidths}
      </button>
    </>
  )
}
