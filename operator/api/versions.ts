// Determines from an image tag which features the replicas support. The operator must check this because
// replicas reject unknown options. A tag that does not start with a version is assumed to be new enough.

/** First version that supports each feature. */
export const MIN_VERSION_BY_FEATURE = {
  multicast: [0, 3, 0],
  tls: [0, 4, 0],
  statsPort: [0, 5, 0],
  shards: [0, 5, 0],
} as const

type MajorMinorPatch = readonly number[]

/**
 * True if the image `tag` predates a feature. A tag at least as new as the operator's version, `own`, always
 * has the feature, because the operator and the replicas ship in the same image.
 */
export const imageLacksFeature = (
  feature: keyof typeof MIN_VERSION_BY_FEATURE,
  tag: string,
  own: string,
): boolean =>
  isOlderVersion(tag, MIN_VERSION_BY_FEATURE[feature]) &&
  isOlderVersion(tag, parseVersionFromTag(own) ?? MIN_VERSION_BY_FEATURE[feature])

const parseVersionFromTag = (tag: string): MajorMinorPatch | null =>
  /^v?(\d+)\.(\d+)\.(\d+)/.exec(tag)?.slice(1).map(Number) ?? null

const isOlderVersion = (tag: string, other: MajorMinorPatch): boolean => {
  const version = parseVersionFromTag(tag)
  if (version === null) return false
  const at = version.findIndex((n, i) => n !== other[i])
  return at >= 0 && version[at]! < other[at]!
}
