// Personal announce URLs. A Skep ticket or another tracker's passkey is part of the URL, and the tracker
// takes anyone who has it for its owner.

/** A ticket (docs/operations/private-tracker.md): 20 bytes in base64url. */
const TICKET = '[\\w-]{27}'
const TICKET_IN_PATH = new RegExp(`^/t/(${TICKET})(?=/|$)`)
const TICKET_IN_QUERY = new RegExp(`^t=(${TICKET})$`)
/** Hexadecimal digits as a part of the path: 32 of most private trackers, 40 of some. */
const PASSKEY_IN_PATH = /\/(?:[0-9a-f]{32}|[0-9a-f]{40})(?=\/)/gi
const PASSKEY_IN_QUERY = /^(passkey|torrent_pass|authkey)=/i

type Parts = { readonly before: string; readonly path: string; readonly members: readonly string[] }

/** `before`: protocol, user, host and port. Nothing is written in another way than it was. */
function partsOf(url: string): Parts | null {
  const [, before, path, query] = /^([a-z]+:\/\/[^/?#]*)([^?#]*)(?:\?([^#]*))?/i.exec(url) ?? []
  return before === undefined ? null : { before, path: path!, members: query?.split('&') ?? [] }
}

/** The ticket in an announce URL; null: there is none. */
export function ticketOf(url: string): string | null {
  const parts = partsOf(url)
  if (parts === null) return null
  const said = parts.members.map((member) => TICKET_IN_QUERY.exec(member)).find((one) => one !== null)
  return (TICKET_IN_PATH.exec(parts.path) ?? said)?.[1] ?? null
}

/** A scheme, a host and port, and at most the conventional path. */
const PLAIN_URL = /^[a-z]+:\/\/[^/?#@]+(\/|\/announce(\.php)?\/?)?$/i

/**
 * Returns the announce URL of a public torrent as others may see it: without a Skep ticket. Returns null if
 * the rest has user info, a query or an unconventional path, because any of those can be a passkey.
 */
export function shareableUrl(url: string): string | null {
  const open = ticketOf(url) === null ? url : publicUrl(url)
  return PLAIN_URL.test(open) ? open : null
}

/**
 * Returns the URL without the passkey forms that are known here, to match personal URLs of the same tracker.
 * The result can still contain a passkey: use `shareableUrl` for output.
 */
export function publicUrl(url: string): string {
  // What is left may look like a secret, too.
  for (let open = url, before = ''; ; ) {
    before = open
    open = withoutSecret(before)
    if (open === before) return open
  }
}

function withoutSecret(url: string): string {
  const parts = partsOf(url)
  if (parts === null) return url
  const { before, path, members } = parts
  const left = members.filter((member) => !TICKET_IN_QUERY.test(member) && !PASSKEY_IN_QUERY.test(member))
  const open = path.replace(TICKET_IN_PATH, '').replace(PASSKEY_IN_PATH, '')
  const nobodys = before.replace(/\/\/.*@/, '//')
  if (nobodys === before && open === path && left.length === members.length) return url
  return `${nobodys}${open}${left.length > 0 ? `?${left.join('&')}` : ''}`
}

/**
 * The same tiers, and in the place of each tracker for which `personal` has a URL with a ticket, that one: so
 * a torrent that anybody may have is announced by who has a ticket.
 */
export function withTickets(
  tiers: readonly (readonly string[])[],
  personal: readonly string[],
): readonly (readonly string[])[] {
  const own = new Map(personal.map((url) => [publicUrl(url), url]))
  return tiers.map((urls) => urls.map((url) => own.get(url) ?? url))
}
