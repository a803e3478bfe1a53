// Which versions of the image can do what: replicas refuse an option that they do not know.
// Refuses: to compare tags that begin with no version; those are taken for newer ones.

/** Versions whose image is the first to have something. */
export const FIRST = { multicast: [0, 3, 0], tls: [0, 4, 0], xdp: [0, 5, 0] } as const

type Version = readonly number[]

/** An operator that knows of a feature comes out of the same image as the replicas of its own version. */
export const lacks = (what: keyof typeof FIRST, tag: string, own: string): boolean =>
  isBefore(tag, FIRST[what]) && isBefore(tag, versionOf(own) ?? FIRST[what])

const versionOf = (tag: string): Version | null =>
  /^v?(\d+)\.(\d+)\.(\d+)/.exec(tag)?.slice(1).map(Number) ?? null

const isBefore = (tag: string, other: Version): boolean => {
  const version = versionOf(tag)
  if (version === null) return false
  const at = version.findIndex((n, i) => n !== other[i])
  return at >= 0 && version[at]! < other[at]!
}
