// A virtualized list with rows of fixed height. ARIA attributes give screen readers its length and each row's
// position.

import type { ComponentChildren } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { viewState } from '../storage/view-state.ts'
import './list.css'

/** Must match the height of the rows in list.css. */
const ROW_HEIGHT_REM = 5.75
/** Number of extra rows rendered beyond each edge. */
const OVERSCAN_ROWS = 4

type Props = {
  readonly keys: readonly string[]
  readonly label: string
  readonly row: (key: string) => ComponentChildren
}

export function VirtualList({ keys, label, row }: Props) {
  const height = ROW_HEIGHT_REM * Number.parseFloat(getComputedStyle(document.documentElement).fontSize)
  const list = useRef<HTMLUListElement>(null)
  const [range, setRange] = useState({ from: 0, to: 20 })
  useLayoutEffect(() => {
    const { current } = list
    const scroller = current?.closest('.scroll-area')
    if (!current || !scroller) return
    scroller.scrollTop = viewState.top
    const update = (): void => {
      viewState.top = scroller.scrollTop
      const top = scroller.scrollTop - current.offsetTop
      const from = Math.max(0, Math.floor(top / height) - OVERSCAN_ROWS)
      const to = Math.ceil((top + scroller.clientHeight) / height) + OVERSCAN_ROWS
      setRange((before) => (before.from === from && before.to === to ? before : { from, to }))
    }
    update()
    scroller.addEventListener('scroll', update, { passive: true })
    const watch = new ResizeObserver(update)
    watch.observe(scroller)
    return () => {
      scroller.removeEventListener('scroll', update)
      watch.disconnect()
    }
  }, [height])
  return (
    <ul
      ref={list}
      class="list"
      aria-label={label}
      onKeyDown={moveFocus}
      style={{ height: `${keys.length * height}px` }}
    >
      {keys.slice(range.from, range.to).map((key, i) => (
        <li
          key={key}
          aria-setsize={keys.length}
          aria-posinset={range.from + i + 1}
          style={{ transform: `translateY(${(range.from + i) * height}px)` }}
        >
          {row(key)}
        </li>
      ))}
    </ul>
  )
}

/** Moves the focus between rows with the arrow keys. */
function moveFocus(event: KeyboardEvent): void {
  const row = (event.target as Element).closest('li')
  const next =
    event.key === 'ArrowDown'
      ? row?.nextElementSibling
      : event.key === 'ArrowUp' && row?.previousElementSibling
  if (!next) return
  event.preventDefault()
  next.querySelector('a')?.focus()
}
