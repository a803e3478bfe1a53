// Resizes the columns of a table: drag the edge of a heading, or press Left or Right on it. A double click on
// the edge restores the automatic width.

import { write } from '../../storage/indexed-db.ts'
import { columnWidths } from './column-widths.ts'

const MIN_WIDTH_PX = 48
const KEY_STEPS_PX: Readonly<Record<string, number>> = { ArrowLeft: -16, ArrowRight: 16 }

export function saveWidths(widths = columnWidths.value): void {
  columnWidths.value = widths
  void write('preferences', 'widths', widths)
}

/** The event handlers of a `<thead>`. */
export const RESIZE_HANDLERS = {
  onPointerDown(down: PointerEvent): void {
    const handle = (down.target as Element).closest<HTMLElement>('.resize-handle')
    if (handle === null) return
    const heading = handle.parentElement!
    const offset = heading.offsetWidth - down.clientX
    handle.setPointerCapture(down.pointerId)
    handle.onpointermove = ({ clientX }) => resize(heading, offset + clientX)
    handle.onlostpointercapture = () => {
      handle.onpointermove = null
      saveWidths()
    }
  },
  onDblClick({ target }: MouseEvent): void {
    const column = (target as Element).closest('.resize-handle')?.parentElement?.dataset.column
    const { [column ?? '']: _, ...others } = columnWidths.value
    saveWidths(others)
  },
  onKeyDown(event: KeyboardEvent): void {
    const step = KEY_STEPS_PX[event.key]
    if (step === undefined || event.altKey) return
    event.preventDefault()
    const heading = (event.target as Element).closest('th')!
    resize(heading, heading.offsetWidth + step)
    saveWidths()
  },
}

function resize(heading: HTMLElement, pixels: number): void {
  // The name takes the spare width. It must keep its width, or the edge would not follow the pointer.
  const name = heading.parentElement!.querySelector<HTMLElement>('[data-column$=name]')
  columnWidths.value = {
    ...columnWidths.value,
    ...(name && { [name.dataset.column!]: name.offsetWidth }),
    [heading.dataset.column!]: Math.max(MIN_WIDTH_PX, Math.round(pixels)),
  }
}
