// DNS tracker preferences (BEP 34). A TXT record such as `BITTORRENT UDP:6969 TCP:80` lists all of a host's
// trackers in order of preference. `BITTORRENT DENY ALL` declares that it has none, which stops announces to
// a site that torrents list by mistake. An HTTPS URL is never downgraded.

export type TrackerPort = { readonly protocol: 'UDP' | 'TCP'; readonly port: number }

const PORT_ENTRY_PATTERN = /^(UDP|TCP):([1-9]\d{0,4})$/
const MAX_PORT = 65_535
/** Maximum number of entries per host. Further ones are ignored. */
const MAX_ENTRIES = 16

/** Parses a host's TXT records. Returns null if none of them is a BEP 34 record. */
export function readTrackerRecord(records: readonly string[]): readonly TrackerPort[] | null {
  const words = records.map((record) => record.split(' ')).find(([first]) => first === 'BITTORRENT')
  if (words === undefined) return null
  return words
    .map((word) => PORT_ENTRY_PATTERN.exec(word))
    .filter((found) => found !== null && Number(found[2]) <= MAX_PORT)
    .slice(0, MAX_ENTRIES)
    .map((found) => ({ protocol: found![1] as TrackerPort['protocol'], port: Number(found![2]) }))
}

export function formatTrackerRecord(ports: readonly TrackerPort[]): string {
  return [
    'BITTORRENT',
    ...(ports.length === 0 ? ['DENY ALL'] : ports.map((port) => `${port.protocol}:${port.port}`)),
  ].join(' ')
}

/**
 * Returns the URLs to use for `url` under its host's record, in order of preference. That is `url` itself if
 * there is no record or the record lists it, and an empty list if no tracker is suitable.
 */
export function applyTrackerRecord(url: string, ports: readonly TrackerPort[] | null): readonly string[] {
  const parsed = URL.parse(url)
  if (ports === null || parsed === null || parsed.hostname === '') return [url]
  const { protocol, username, password, hostname, pathname, search } = parsed
  const port = Number(parsed.port) || (protocol === 'https:' ? 443 : 80)
  const urlProtocol = protocol === 'udp:' ? 'UDP' : 'TCP'
  if (ports.some((candidate) => candidate.protocol === urlProtocol && candidate.port === port)) return [url]
  const user = username === '' ? '' : `${username}:${password}@`
  const path = (/^\/?$/.test(pathname) ? '/announce' : pathname) + search
  return ports
    .filter((port) => protocol !== 'https:' || port.protocol === 'TCP')
    .map((port) => {
      const scheme = port.protocol === 'UDP' ? 'udp:' : protocol === 'https:' ? protocol : 'http:'
      return `${scheme}//${user}${hostname}:${port.port}${path}`
    })
    .filter((to) => URL.canParse(to))
}
