// The map's only animation: dots that travel along a line once for each measured increase of a counter.

import { useRef } from 'preact/hooks'
import type { Position } from '../../model/cluster-map.ts'

const MAX_DOTS = 3

type Props = {
  /** The counter, or null while it is unknown. */
  readonly count: number | null
  /** The increase for which a second dot appears. Each further dot needs ten times as much. */
  readonly unit: number
  /** The start and the end, within the nearest size container. */
  readonly from: Position
  readonly to: Position
}

export function Pulse({ count, unit, from, to }: Props) {
  const last = useRef({ count, increase: 0 })
  if (count !== last.current.count)
    last.current = { count, increase: (count ?? 0) - (last.current.count ?? Infinity) }
  const { increase } = last.current
  if (increase <= 0) return null
  const dots = Math.max(1, Math.min(MAX_DOTS, 2 + Math.floor(Math.log10(increase / unit))))
  const path = { '--from': offsetOf(from), '--to': offsetOf(to) }
  // A new key starts the animation again.
  return Array.from({ length: dots }, (_, i) => (
    <i key={`${count} ${i}`} class="pulse" style={{ ...path, '--order': i }} />
  ))
}

function offsetOf({ x, y }: Position): string {
  return `${100 * x}cqw ${100 * y}cqh`
}
