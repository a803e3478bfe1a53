// Rate limits for DHT queries in both directions.

/**
 * Limits per address (IPv6: per /64). A lookup queries a node only once or twice. The responses amount to at
 * most 100 kB/s, and typically a third of that.
 */
export const INCOMING_QUERY_LIMITS = { burst: 100, refillMs: 100, total: { burst: 1000, refillMs: 10 } }

/**
 * Limits per node, which allow at most 25 queries in any 10 s. libtorrent ignores an address for 5 minutes
 * after 50 messages in 10 s, and also counts our responses to its own queries.
 */
export const OUTGOING_QUERY_LIMITS = { burst: 5, refillMs: 500 }
