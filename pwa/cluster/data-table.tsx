// A table of swarms or peers for wide windows, with the headings and styles of the torrent table.

import type { ComponentChildren } from 'preact'
import { widthStyle } from '../components/table/column-widths.ts'
import { Heading } from '../components/table/heading.tsx'
import { RESIZE_HANDLERS } from '../components/table/resize.ts'

type Column<Row> = readonly [
  title: string,
  kind: 'text' | 'numeric',
  cell: (row: Row) => ComponentChildren,
  rem?: number,
]

type Props<Row> = {
  readonly label: string
  /** The keys must differ from those of other tables, because they identify the stored widths. */
  readonly columns: Readonly<Record<string, Column<Row>>>
  readonly rows: readonly Row[]
  readonly keyOf: (row: Row) => string
}

export function DataTable<Row>({ label, columns, rows, keyOf }: Props<Row>) {
  return (
    <div class="table-scroller data-table">
      <table aria-label={label}>
        <thead {...RESIZE_HANDLERS}>
          <tr>
            {Object.entries(columns).map(([column, [title, kind, , rem]]) => (
              <Heading key={column} column={column} kind={kind} rem={rem ?? (kind === 'text' ? 12 : 6)}>
                {title}
              </Heading>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={keyOf(row)}>
              {Object.entries(columns).map(([column, [, kind, cell]]) => (
                <td key={column} class={kind} data-column={column} style={widthStyle(column)}>
                  {cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}
