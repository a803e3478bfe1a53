// Generates the app icon, a straw beehive, as SVG and as PNG for systems that require it. The PNGs are
// rasterized from the same shape with 4x4 supersampling, so no image files are stored.

import { crc32, deflateSync } from 'node:zlib'
import type { Plugin } from 'vite'

const BACKGROUND_COLOR = '#f7ab1e'
const HIVE_COLOR = '#241700'
/** Rows of straw as [center y, half width], on a 100x100 canvas. */
const HIVE_ROWS = [
  [29, 11],
  [40, 19],
  [51, 24],
  [62, 27],
  [73, 28.5],
] as const
const ROW_THICKNESS = 7.6
/** The hive's entrance: center, half width and height. */
const HIVE_DOOR = { x: 50, y: 76.8, wide: 7, high: 12 }

const svg = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 100 100"><path fill="${BACKGROUND_COLOR}" d="M0 0h100v100H0z"/><path stroke="${HIVE_COLOR}" stroke-width="${ROW_THICKNESS}" stroke-linecap="round" d="${HIVE_ROWS.map(([y, half]) => `M${50 - half} ${y}h${half * 2}`).join('')}"/><path fill="${BACKGROUND_COLOR}" d="M${HIVE_DOOR.x - HIVE_DOOR.wide} ${HIVE_DOOR.y}a${HIVE_DOOR.wide} ${HIVE_DOOR.high} 0 0 1 ${HIVE_DOOR.wide * 2} 0z"/></svg>\n`

export function drawIcons(): Plugin {
  return {
    name: 'skep-icons',
    apply: 'build',
    generateBundle() {
      this.emitFile({ type: 'asset', fileName: 'icon.svg', source: svg })
      for (const size of [180, 192, 512])
        this.emitFile({ type: 'asset', fileName: `icon-${size}.png`, source: renderPng(size) })
    },
  }
}

/** True if the point is covered by straw. */
function isInsideHive(x: number, y: number): boolean {
  const inDoor =
    y <= HIVE_DOOR.y &&
    ((x - HIVE_DOOR.x) / HIVE_DOOR.wide) ** 2 + ((y - HIVE_DOOR.y) / HIVE_DOOR.high) ** 2 < 1
  if (inDoor) return false
  return HIVE_ROWS.some(([row, half]) => {
    const beyond = Math.max(0, Math.abs(x - 50) - half)
    return beyond ** 2 + (y - row) ** 2 < (ROW_THICKNESS / 2) ** 2
  })
}

const ANTIALIAS_SAMPLES = 4

/** Encodes the icon as an 8-bit RGB PNG (ISO/IEC 15948): signature, IHDR, IDAT, IEND. */
function renderPng(size: number): Buffer {
  const background = parseRgbChannels(BACKGROUND_COLOR)
  const straw = parseRgbChannels(HIVE_COLOR)
  const rows = Buffer.alloc(size * (size * 3 + 1))
  for (let y = 0, at = 0; y < size; y++) {
    at++ // filter type 0 (none)
    for (let x = 0; x < size; x++) {
      let covered = 0
      for (let i = 0; i < ANTIALIAS_SAMPLES * ANTIALIAS_SAMPLES; i++) {
        const u = x + ((i % ANTIALIAS_SAMPLES) + 0.5) / ANTIALIAS_SAMPLES
        const v = y + (Math.floor(i / ANTIALIAS_SAMPLES) + 0.5) / ANTIALIAS_SAMPLES
        if (isInsideHive((u / size) * 100, (v / size) * 100)) covered++
      }
      const share = covered / ANTIALIAS_SAMPLES ** 2
      for (let c = 0; c < 3; c++) rows[at++] = Math.round(background[c]! * (1 - share) + straw[c]! * share)
    }
  }
  const head = Buffer.alloc(13)
  head.writeUInt32BE(size, 0)
  head.writeUInt32BE(size, 4)
  head.set([8, 2], 8)
  const signature = Buffer.from([0x89, 0x50, 0x4e, 0x47, 0x0d, 0x0a, 0x1a, 0x0a])
  return Buffer.concat([
    signature,
    pngChunk('IHDR', head),
    pngChunk('IDAT', deflateSync(rows, { level: 9 })),
    pngChunk('IEND', Buffer.alloc(0)),
  ])
}

function parseRgbChannels(color: string): number[] {
  return [1, 3, 5].map((at) => Number.parseInt(color.slice(at, at + 2), 16))
}

function pngChunk(type: string, data: Buffer): Buffer {
  const body = Buffer.concat([Buffer.from(type, 'latin1'), data])
  const out = Buffer.alloc(body.length + 8)
  out.writeUInt32BE(data.length, 0)
  out.set(body, 4)
  out.writeUInt32BE(crc32(body), body.length + 4)
  return out
}
