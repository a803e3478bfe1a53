// What the sidecar counts since its start, by name; docs/reference/metrics.md lists the same. Refuses: labels
// that come from the network.

export const MULTICAST_COUNTERS = {
  received: 'Datagrams that came to the groups',
  handed: 'Requests of BEP 15 handed to the replica',
  answered: 'Answers of the replica sent on to their clients',
  questions: 'Questions for trackers',
  discovered: 'Answers to them: only the leader sends any',
  questionsRefused: 'Questions beyond what one address, or all together, may ask in a second',
  localHeard: 'Messages of BEP 14: torrents that clients on the link have',
  localTaken: 'Peers that the tracker took by such messages',
  localTooMany: 'Messages of BEP 14 beyond what one address, or all together, may say in a second',
  localUnread: 'Messages of BEP 14 or multicast DNS that came too fast to be read',
  strangers: 'Words of the sidecars of another cluster, which uses this group',
  unsealed: 'Words of sidecars under no valid key, or damaged',
  replayed: 'Words of sidecars heard before',
  offLink: 'Datagrams whose sender has no address on the link',
  malformed: 'Datagrams that are nothing known here',
  undated: 'Datagrams that lay here while the clock was set back: nobody knows when they came',
  notOfReplica: "Datagrams to the replica's answers that are none",
  socketDrops: 'Datagrams that found no room',
  sendErrors: 'Datagrams that could not be sent',
} as const

export type Counts = { -readonly [K in keyof typeof MULTICAST_COUNTERS]: number }

export const newCounts = (): Counts =>
  Object.fromEntries(Object.keys(MULTICAST_COUNTERS).map((name) => [name, 0])) as Counts
