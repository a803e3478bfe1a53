// The piece map: completed pieces, pieces in progress and the availability of the rest. It draws one canvas
// column per pixel, so drawing does not grow with the piece count.

import type { PieceMap, TorrentRow } from '@skep/wire/agent/control.ts'
import { useLayoutEffect, useRef } from 'preact/hooks'
import { groupPiecesIntoColumns } from '../model/piece-columns.ts'

const CANVAS_HEIGHT_PX = 28

type Props = { readonly map: PieceMap | undefined; readonly row: TorrentRow; readonly label: string }

export function Pieces({ map, row: { progress, state }, label }: Props) {
  const canvas = useRef<HTMLCanvasElement>(null)
  useLayoutEffect(() => {
    const { current } = canvas
    if (current === null) return
    const width = Math.max(1, Math.round(current.clientWidth * devicePixelRatio))
    current.width = width
    current.height = CANVAS_HEIGHT_PX
    const context = current.getContext('2d')!
    context.fillStyle = getComputedStyle(current).color
    if (map === undefined) {
      context.fillRect(0, 0, width * progress, CANVAS_HEIGHT_PX)
      return
    }
    groupPiecesIntoColumns(map, width).forEach((column, x) => {
      context.globalAlpha = 1
      context.fillRect(x, CANVAS_HEIGHT_PX * (1 - column.have), 1, CANVAS_HEIGHT_PX * column.have)
      const missingHeight = CANVAS_HEIGHT_PX * (1 - column.have)
      context.globalAlpha = column.hasPartial ? 0.7 : Math.min(0.4, column.peers / 16)
      context.fillRect(x, 0, 1, missingHeight)
    })
  }, [map, progress, state])
  return (
    <div
      role="progressbar"
      aria-label={label}
      aria-valuemin={0}
      aria-valuemax={100}
      aria-valuenow={Math.floor(progress * 100)}
    >
      <canvas ref={canvas} class="pieces" />
    </div>
  )
}
