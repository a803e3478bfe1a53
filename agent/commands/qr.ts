// Renders a QR code for terminals, with two rows of modules per line. It is always black on white, because
// some phones cannot read inverted codes. This is the CLI's only use of uqr.

import { encode } from 'uqr'

/** Black on white from the 256-color palette, which terminal themes do not change. */
const BLACK_ON_WHITE = '\x1b[38;5;16;48;5;231m'
const ANSI_RESET = '\x1b[0m'
/** Width of the quiet zone, in modules. The standard requires four, but scanners also accept two. */
const QUIET_ZONE_MODULES = 2

export function renderQrCodeLines(text: string): string[] {
  const { data, size } = encode(text, { border: QUIET_ZONE_MODULES })
  const lines: string[] = []
  for (let y = 0; y < size; y += 2) {
    const cells = data[y]!.map((top, x) => halfBlockCharacter(top, data[y + 1]?.[x] ?? false))
    lines.push(`${BLACK_ON_WHITE}${cells.join('')}${ANSI_RESET}`)
  }
  return lines
}

const halfBlockCharacter = (top: boolean, bottom: boolean): string =>
  top ? (bottom ? '█' : '▀') : bottom ? '▄' : ' '
