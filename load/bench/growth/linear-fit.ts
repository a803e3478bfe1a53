// Linear fit of memory size against the number of peers. It is valid only within the measured range.

/**
 * Fits bytes = `fixedBytes` + `bytesPerPeer` * peers by least squares of the relative errors, so that small
 * sizes weigh as much as large ones. `largestDeviation` is the point that deviates most from the line, with
 * its relative deviation.
 */
export function fitBytesPerPeer(sizes: readonly { peers: number; bytes: number }[]): {
  fixedBytes: number
  bytesPerPeer: number
  largestDeviation: { peers: number; relativeError: number }
} {
  const weighted = (pick: (size: (typeof sizes)[number]) => number): number =>
    sizes.reduce((sum, size) => sum + pick(size) / size.bytes ** 2, 0)
  const all = weighted(() => 1)
  const [x, y] = [weighted((size) => size.peers) / all, weighted((size) => size.bytes) / all]
  const bytesPerPeer = weighted((s) => (s.peers - x) * (s.bytes - y)) / weighted((s) => (s.peers - x) ** 2)
  const start = y - bytesPerPeer * x
  const off = sizes.map(({ peers, bytes }) => ({
    peers,
    relativeError: bytes / (start + bytesPerPeer * peers) - 1,
  }))
  return {
    fixedBytes: start,
    bytesPerPeer,
    largestDeviation: off.reduce((a, b) => (Math.abs(b.relativeError) > Math.abs(a.relativeError) ? b : a)),
  }
}
