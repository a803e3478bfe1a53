// Types of the messages between the WebSocket front end and the replica thread, which relays them to and from
// other members. They use a dedicated message port.

/** frontend/ws/signals/relay.ts describes the body. */
export type OutgoingRelayMessage = { readonly to: number; readonly body: string }

export type RelayEvent =
  /** This replica's identity, sent once when it becomes a member. */
  | { readonly kind: 'self'; readonly id: number; readonly incarnation: number }
  /** The currently reachable members, sent whenever the set changes. */
  | { readonly kind: 'reach'; readonly reachableMemberIds: readonly number[] }
  | { readonly kind: 'relay'; readonly from: number; readonly body: string }
  /** A body of this replica that could not be sent. */
  | { readonly kind: 'dropped'; readonly body: string }
