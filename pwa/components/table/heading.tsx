// A column heading of a desktop table, with the edge that resize.ts moves.

import type { ComponentChildren } from 'preact'
import { widthStyle } from './column-widths.ts'
import './desktop.css'

type Props = {
  readonly column: string
  readonly kind: string
  /** The smallest automatic width, which keeps the column steady while its values change. */
  readonly rem?: number
  readonly sort?: 'ascending' | 'descending' | undefined
  readonly onSort?: (() => void) | undefined
  readonly children: ComponentChildren
}

export function Heading({ column, kind, rem = 0, sort, onSort, children }: Props) {
  return (
    <th
      scope="col"
      class={kind}
      data-column={column}
      aria-sort={sort}
      style={widthStyle(column) ?? { minWidth: `${rem}rem` }}
    >
      <button type="button" aria-keyshortcuts="ArrowLeft ArrowRight" onClick={onSort}>
        {children}
      </button>
      <span class="resize-handle" />
    </th>
  )
}
