// Hash-based routing. Every screen has a URL and the back button works, without server support. An unknown
// fragment leads to the transfers screen.

export const TABS = ['files', 'peers', 'trackers', 'info', 'log', 'options'] as const
export type Tab = (typeof TABS)[number]

export const CLUSTER_TABS = [
  'overview',
  'replicas',
  'swarms',
  'passkeys',
  'access',
  'events',
  'configuration',
] as const

export type Route =
  | { readonly screen: 'transfers' | 'speed' | 'publish' | 'agents' }
  /** An unknown `section` shows the first one. */
  | { readonly screen: 'settings'; readonly section: string }
  /** `selected` is a replica's name, a swarm's infohash or an access list, or else empty. */
  | { readonly screen: 'cluster'; readonly part: (typeof CLUSTER_TABS)[number]; readonly selected: string }
  /** `prefill` is a magnet link or URL to prefill. */
  | { readonly screen: 'add'; readonly prefill: string }
  | { readonly screen: 'torrent'; readonly infoHash: string; readonly tab: Tab }

export function parseRoute(fragment: string): Route {
  const [, screen = '', param = '', part = ''] = fragment.replace(/^#/, '').split('/')
  if (screen === 'cluster')
    return {
      screen,
      part: CLUSTER_TABS.find((tab) => tab === param) ?? 'overview',
      selected: decodeUriComponentSafely(part),
    }
  if (screen === 'settings') return { screen, section: param }
  if (screen === 'speed' || screen === 'publish' || screen === 'agents') return { screen }
  if (screen === 'add') return { screen, prefill: decodeUriComponentSafely(param) }
  if (screen === 'torrent' && /^[0-9a-f]{40}$/.test(param))
    return { screen, infoHash: param, tab: TABS.find((tab) => tab === part) ?? 'files' }
  return { screen: 'transfers' }
}

/** Returns the pairing code from `#pair=CODE`, or null if there is none. */
export function pairingCodeIn(fragment: string): string | null {
  return /^#pair=([\w-]+)$/.exec(fragment)?.[1] ?? null
}

export function routeToFragment(route: Route): string {
  if (route.screen === 'torrent') return `#/torrent/${route.infoHash}/${route.tab}`
  if (route.screen === 'settings') return `#/settings/${route.section}`
  if (route.screen === 'add') return `#/add/${encodeURIComponent(route.prefill)}`
  if (route.screen === 'cluster')
    return `#/cluster/${route.part}${route.selected === '' ? '' : `/${encodeURIComponent(route.selected)}`}`
  return `#/${route.screen}`
}

function decodeUriComponentSafely(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return ''
  }
}
