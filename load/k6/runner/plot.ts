// Renders a line chart as one self-contained SVG element, for the HTML report.

export type Series = { readonly name: string; readonly points: readonly (readonly [number, number])[] }
export type Plot = {
  readonly title: string
  /** Label of the y axis. `xLabel` is the label of the x axis. */
  readonly yLabel: string
  readonly xLabel: string
  /** Width of the view box. */
  readonly width: number
  readonly series: readonly Series[]
  /** True for a logarithmic y axis. Values of 0 or less are drawn at the bottom. */
  readonly isLogScale?: boolean
}

const HEIGHT = 280
const [MARGIN_LEFT, MARGIN_RIGHT, MARGIN_TOP, MARGIN_BOTTOM] = [64, 16, 48, 40]
/** The Okabe-Ito palette, which is colorblind-safe on light and dark backgrounds. */
const COLORS = ['#0072b2', '#d55e00', '#009e73', '#cc79a7', '#e69f00', '#56b4e9']
const DASH_PATTERNS = ['', '6 3', '2 3', '8 3 2 3', '', '6 3']

export function linePlot(plot: Plot): string {
  const { title, yLabel, xLabel, width, series, isLogScale = false } = plot
  const all = series.flatMap(({ points }) => points)
  const [first, last] = [Math.min(...all.map(([x]) => x)), Math.max(...all.map(([x]) => x))]
  const positive = all.map(([, y]) => y).filter((y) => y > 0)
  const high = Math.max(...positive, isLogScale ? 10 : 1)
  const ticks = isLogScale ? logarithmicTicks(Math.min(...positive, high), high) : linearTicks(high)
  const [floor, ceiling] = [ticks[0]!, ticks.at(-1)!]
  const x = (value: number): number =>
    MARGIN_LEFT + ((value - first) / (last - first || 1)) * (width - MARGIN_LEFT - MARGIN_RIGHT)
  const part = (value: number): number =>
    isLogScale ? Math.log(Math.max(value, floor) / floor) / Math.log(ceiling / floor) : value / ceiling
  const y = (value: number): number =>
    HEIGHT - MARGIN_BOTTOM - part(value) * (HEIGHT - MARGIN_TOP - MARGIN_BOTTOM)
  const parts = [
    `<text x="${MARGIN_LEFT}" y="16" font-weight="bold">${escapeXml(title)}</text>`,
    ...ticks.map(
      (tick) =>
        `<path d="M${MARGIN_LEFT} ${formatCoordinate(y(tick))}H${width - MARGIN_RIGHT}" stroke="currentColor" stroke-opacity=".15"/>` +
        `<text x="${MARGIN_LEFT - 6}" y="${formatCoordinate(y(tick) + 4)}" text-anchor="end">${formatTickLabel(tick)}</text>`,
    ),
    `<text x="${width - MARGIN_RIGHT}" y="${MARGIN_TOP - 12}" text-anchor="end">${escapeXml(yLabel)}</text>`,
    ...linearTicks(last - first)
      .filter((tick) => tick <= last - first)
      .map(
        (tick) =>
          `<text x="${formatCoordinate(x(first + tick))}" y="${HEIGHT - MARGIN_BOTTOM + 18}" text-anchor="middle">${formatTickLabel(first + tick)}</text>`,
      ),
    `<text x="${width - MARGIN_RIGHT}" y="${HEIGHT - 6}" text-anchor="end">${escapeXml(xLabel)}</text>`,
  ]
  let legend = MARGIN_LEFT
  for (const [i, { name, points }] of series.entries()) {
    const style = `stroke="${COLORS[i % COLORS.length]}" stroke-width="2" stroke-dasharray="${DASH_PATTERNS[i % DASH_PATTERNS.length]}"`
    parts.push(
      `<polyline fill="none" ${style} points="${points.map(([at, value]) => `${formatCoordinate(x(at))},${formatCoordinate(y(value))}`).join(' ')}"/>`,
      `<path d="M${legend} 32h20" ${style}/><text x="${legend + 26}" y="36">${escapeXml(name)}</text>`,
    )
    legend += 46 + 7.5 * name.length
  }
  return (
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${width} ${HEIGHT}" role="img" aria-label="${escapeXml(title)}" ` +
    `font-family="system-ui,sans-serif" font-size="12" fill="currentColor">${parts.join('')}</svg>`
  )
}

export function escapeXml(text: string): string {
  return text.replace(/[&<>"]/g, (sign) => `&#${sign.charCodeAt(0)};`)
}

function formatCoordinate(value: number): string {
  return value.toFixed(1)
}

/** Returns evenly spaced, round tick values from 0 to at least `high`. */
function linearTicks(high: number): number[] {
  const rough = high / 5
  const ten = 10 ** Math.floor(Math.log10(rough || 1))
  const step = [1, 2, 5, 10].map((one) => one * ten).find((one) => one >= rough) ?? 1
  return Array.from({ length: Math.ceil(high / step) + 1 }, (_, i) => i * step)
}

function logarithmicTicks(low: number, high: number): number[] {
  const from = Math.floor(Math.log10(low))
  const to = Math.max(from + 1, Math.ceil(Math.log10(high)))
  return Array.from({ length: to - from + 1 }, (_, i) => 10 ** (from + i))
}

function formatTickLabel(value: number): string {
  return value >= 1e6
    ? `${+(value / 1e6).toFixed(2)}M`
    : value >= 1e4
      ? `${+(value / 1e3).toFixed(1)}k`
      : `${+value.toFixed(3)}`
}
