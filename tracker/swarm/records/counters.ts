// The event counters. The state machine updates them, so they are equal on all members.

/**
 * Help text of each event counter. Backups store the counters in this order, so add new ones only at the
 * end.
 */
const COUNTER_HELP = {
  joins: 'Peers added to a swarm',
  leaves: 'Peers removed by a stopped event or a closed WebSocket',
  completions: 'Completed downloads',
  expired: 'Peers removed because they stopped announcing',
  refreshes: "Announces that only renewed a peer's timestamp",
  stale_refreshes: 'Refreshes ignored because the peer was no longer at that position in the table',
  peers_refused_full: 'Peers not stored because the table was full',
  torrents_refused_full: 'Torrents not stored because the table was full',
  changes_denied: 'Announces and publications rejected by the access lists or the publish setting',
  moves: 'Peers recognized at a new address or port',
  dual_stack_peers: 'Peers matched with the same client in the other address family',
  duplicate_batches: 'Batches of changes ignored because they were repeated or out of order',
  tag_index_full: 'Times that the index of client tags, which identify a client across addresses, was full',
  tag_collisions: 'Times that two different clients in a swarm had the same tag',
  publications: 'Publications stored',
  duplicate_publications: 'Publications ignored because the torrent was already published',
  publications_refused_full: 'Publications not stored because the table was full',
  restores: 'Restores from a backup into the running cluster',
  websocket_owners_ended: 'Times that a replica stopped owning WebSocket peers, as after a restart',
  websocket_owners_refused_full:
    'Times that no slot was free to record a replica as the owner of WebSocket peers',
  credentials_refused: 'Changes to passkeys, client keys or tokens that could not be applied',
  peers_refused_by_passkey:
    'Peers not stored because their passkey was not valid, was at its peer limit or may not download',
  accounts_refused_full:
    'Announces that were not accounted to their passkey because an accounting table was full',
  implausible_byte_counts: 'Reported byte counts ignored because they grew impossibly fast',
  hidden_swarm_evictions: 'Times that a swarm that the access lists reject gave up its room in a full table',
  sessions_refused_per_peer_id: 'Announces not accounted because their peer ID had too many runs',
} as const
export type Counter = keyof typeof COUNTER_HELP
export const COUNTER_NAMES = Object.keys(COUNTER_HELP) as readonly Counter[]
