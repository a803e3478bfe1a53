// Expected reaction of each real client to each tracker failure. `npm run e2e -- clients` checks this data
// against the clients, and the tables in docs/reference/http.md are generated from it. All times were
// measured from the clients' own retry schedules.

export type ClientName = 'libtorrent' | 'qbittorrent' | 'transmission' | 'rtorrent' | 'aria2'

/** How a tracker failure appears to a client. */
export type Symptom = 'busy' | 'closed' | 'refused' | 'error' | 'silence' | 'unstored'

/**
 * Seconds from the first failure to the first retry, or 'interval' if the client waits for the announce
 * interval.
 */
type FirstRetry = number | 'interval'
type ClientReaction = {
  readonly first: FirstRetry
  /** Seconds after which the client retransmits an unanswered UDP request. */
  readonly repeats?: number
  /**
   * Text of the table cell: the first retry delay, then later delays, which were measured once and are not
   * asserted.
   */
  readonly text: string
}

function expectedReaction(first: FirstRetry, text: string, repeats?: number): ClientReaction {
  return {
    first,
    text,
    ...(repeats !== undefined && { repeats }),
  }
}

export const EXPECTED_REACTIONS: Record<Symptom, Record<ClientName, ClientReaction>> = {
  busy: {
    libtorrent: expectedReaction(17, '17, 55, 117, 205 s'),
    qbittorrent: expectedReaction(17, '17, 55, 117, 205 s'),
    transmission: expectedReaction(20, '20 s, 5 min, 30 min'),
    rtorrent: expectedReaction(5, '5, 10, 20 .. 160 s'),
    aria2: expectedReaction(120, '120 s'),
  },
  closed: {
    libtorrent: expectedReaction(17, '17, 55, 117 s'),
    qbittorrent: expectedReaction(17, '17, 55, 117 s'),
    transmission: expectedReaction(20, '20 s, 5 min, 30 min'),
    rtorrent: expectedReaction(5, '5, 10, 20 .. 160 s'),
    aria2: expectedReaction(120, '120 s'),
  },
  refused: {
    libtorrent: expectedReaction('interval', 'at the interval'),
    qbittorrent: expectedReaction('interval', 'at the interval'),
    transmission: expectedReaction(20, '20 s, 5, 15, 30 min'),
    rtorrent: expectedReaction(5, '5, 10, 20 .. 160 s'),
    aria2: expectedReaction(120, '120 s'),
  },
  error: {
    libtorrent: expectedReaction(29, '29, 55, 117, 205 s'),
    qbittorrent: expectedReaction(29, '29, 55, 117, 205 s'),
    transmission: expectedReaction(20, '20 s, 5, 15 min'),
    rtorrent: expectedReaction(5, '5, 10, 20 .. 80 s'),
    aria2: expectedReaction(120, '120 s'),
  },
  silence: {
    libtorrent: expectedReaction(29, 'next address after 10 s, then 29, 55, 117, 205 s'),
    qbittorrent: expectedReaction(29, 'next address after 10 s, then 29, 55, 117, 205 s'),
    transmission: expectedReaction(20, 'gives up after 60 s, then 20 s, 5, 15, 30 min'),
    rtorrent: expectedReaction(5, 'repeats after 30 s, gives up after 60 s, then 5, 10 .. 160 s', 30),
    aria2: expectedReaction(120, 'repeats after 5 s, gives up after 15 s, then 120 s', 5),
  },
  unstored: {
    libtorrent: expectedReaction('interval', 'at the interval'),
    qbittorrent: expectedReaction('interval', 'at the interval'),
    transmission: expectedReaction('interval', 'at the interval'),
    rtorrent: expectedReaction('interval', 'at the interval'),
    aria2: expectedReaction(120, '120 s while it has no peers'),
  },
}

export type Transport = 'udp' | 'http'
export type Failure = {
  readonly name: string
  /** Start of this failure's row in docs/reference/http.md. */
  readonly docsRowPrefix: string
  readonly symptoms: Partial<Record<Transport, Symptom>>
}

/** Failures that a test can inject. Every other failure has the same symptom as one of these. */
export const FAILURES: readonly Failure[] = [
  { name: 'no leader', docsRowPrefix: 'no leader', symptoms: { udp: 'silence', http: 'busy' } },
  { name: 'full disk', docsRowPrefix: 'the disk is full', symptoms: { udp: 'error', http: 'busy' } },
  { name: 'full table', docsRowPrefix: 'the table is full', symptoms: { udp: 'unstored', http: 'unstored' } },
  { name: 'too many connections', docsRowPrefix: 'the HTTP connection limit', symptoms: { http: 'closed' } },
  {
    name: 'denied torrent',
    docsRowPrefix: 'an access list denies',
    symptoms: { udp: 'error', http: 'refused' },
  },
  {
    name: 'refused address',
    docsRowPrefix: 'the address cannot be',
    symptoms: { udp: 'error', http: 'refused' },
  },
  { name: 'missing proxy header', docsRowPrefix: 'a trusted proxy omits', symptoms: { http: 'refused' } },
]

/** The wording of each symptom in the documented table of causes. */
export const SYMPTOM_TEXT: Record<Symptom, string> = {
  busy: '503',
  closed: 'connects are refused',
  refused: '200, failure',
  error: 'error',
  silence: 'silence',
  unstored: 'a response',
}

const CLIENT_LABELS: readonly (readonly [ClientName, string])[] = [
  ['libtorrent', 'libtorrent 2.1.1'],
  ['qbittorrent', 'qBittorrent 4.5.2 (libtorrent 2.0.8)'],
  ['transmission', 'transmission 3.00'],
  ['rtorrent', 'rtorrent 0.9.8'],
  ['aria2', 'aria2 1.36'],
]
const SYMPTOM_COLUMNS: readonly (readonly [Symptom, string])[] = [
  ['busy', '503'],
  ['closed', 'connect refused'],
  ['refused', 'failure with an interval'],
  ['error', 'UDP error'],
  ['silence', 'UDP silence'],
  ['unstored', 'response, not stored'],
]

/** Returns the Markdown lines of the client retry table in docs/reference/http.md. */
export function reactionsTable(): string[] {
  const line = (cells: readonly string[]): string => `| ${cells.join(' | ')} |`
  return [
    line(['client', ...SYMPTOM_COLUMNS.map(([, title]) => title)]),
    line(['---', ...SYMPTOM_COLUMNS.map(() => '---')]),
    ...CLIENT_LABELS.map(([name, shown]) =>
      line([shown, ...SYMPTOM_COLUMNS.map(([symptom]) => EXPECTED_REACTIONS[symptom][name].text)]),
    ),
  ]
}
