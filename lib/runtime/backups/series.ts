// The naming and retention of scheduled backups, in a directory, on a volume and in a bucket. The functions
// are pure.
//
// A series is the backups that one schedule takes of one cluster. They are named SERIES-TIME.skep, and a
// backup replaces only earlier ones of its series. The series includes the cluster ID, because an empty
// cluster can replace a lost one under the same name.

const TIME_SUFFIX_PATTERN = /-(\d{4})(\d\d)(\d\dT\d\d)(\d\d)(\d\dZ)\.skep$/
const SERIES_FOLDER_PATTERN = /(^|\.)[0-9a-f]{32}$/

/**
 * Returns the series `[SCOPE]ID/OWNER`. `owner` is the name of the replica or the TrackerBackup. `scope`
 * helps people to find the cluster, and ends with a dot.
 */
export function seriesFor(clusterId: string, owner: string, scope = ''): string {
  return `${scope}${clusterId}/${owner}`
}

/** True if `seriesFor` could have named this folder. */
export function isSeriesFolder(name: string): boolean {
  return SERIES_FOLDER_PATTERN.test(name)
}

/** Returns the series of a backup, which is its name without the time. */
export function seriesOf(name: string): string {
  return name.replace(TIME_SUFFIX_PATTERN, '')
}

export function isBackupName(name: string): boolean {
  return !Number.isNaN(timeMsOf(name))
}

/** Returns the backups among `names`, newest first. Without `series`, it returns those of all series. */
export function backupsNewestFirst(names: readonly string[], series?: string): string[] {
  return names
    .filter((name) => isBackupName(name) && (series === undefined || seriesOf(name) === series))
    .sort((a, b) => timeMsOf(b) - timeMsOf(a))
}

/**
 * Returns the name of a backup that began at `beganAtMs`, when the files `earlier` existed. Its time is later
 * than theirs even if the clock was set back, because retention and restores go by the names.
 */
export function nextBackupName(earlier: readonly string[], series: string, beganAtMs: number): string {
  const [newest] = backupsNewestFirst(earlier, series)
  const time = new Date(newest === undefined ? beganAtMs : Math.max(beganAtMs, timeMsOf(newest) + 1000))
  return `${series}-${time.toISOString().replaceAll(/[-:]|\.\d+/g, '')}.skep`
}

/** Returns the backup of `owner` that is named after this time, whichever cluster it is of. */
export function findBackupAt(names: readonly string[], owner: string, timeMs: number): string | undefined {
  return names.find((name) => name.endsWith(nextBackupName([], `/${owner}`, timeMs)))
}

/**
 * Returns the backups to delete once a new one is complete, so that `keep` remain with it. `earlier` must be
 * listed before the new one begins. Otherwise a slow backup could replace a more recent one.
 */
export function obsoleteBackups(earlier: readonly string[], series: string, keep: number): string[] {
  return backupsNewestFirst(earlier, series).slice(keep - 1)
}

/** Returns the time in a backup's name, or NaN for any other name. */
function timeMsOf(name: string): number {
  const [, year, month, dayAndHour, minute, second] = TIME_SUFFIX_PATTERN.exec(name) ?? []
  return year === undefined ? Number.NaN : Date.parse(`${year}-${month}-${dayAndHour}:${minute}:${second}`)
}
