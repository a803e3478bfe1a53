// Encodes the three Raft messages that a member sends itself while its core is waiting for the disk:
// MsgHeartbeat, MsgHeartbeatResp and MsgTimeoutNow. None of them depends on unpersisted state.

import { MSG_HEARTBEAT, MSG_HEARTBEAT_RESP, MSG_TIMEOUT_NOW } from '@skep/raft/message.ts'

/** Encodes a raftpb.Message with type (1), to (2), from (3) and term (4). All other fields are 0. */
function encodeRaftMessage(type: number, to: number, from: number, term: number): Uint8Array {
  return Uint8Array.from([type, to, from, term].flatMap((value, i) => [(i + 1) * 8, ...encodeVarint(value)]))
}

export function encodeHeartbeat(to: number, from: number, term: number): Uint8Array {
  return encodeRaftMessage(MSG_HEARTBEAT, to, from, term)
}

export function encodeHeartbeatResponse(to: number, from: number, term: number): Uint8Array {
  return encodeRaftMessage(MSG_HEARTBEAT_RESP, to, from, term)
}

export function encodeTimeoutNow(to: number, from: number, term: number): Uint8Array {
  return encodeRaftMessage(MSG_TIMEOUT_NOW, to, from, term)
}

/** Encodes a non-negative safe integer as a protobuf varint. */
export function encodeVarint(n: number): number[] {
  return n < 128 ? [n] : [(n % 128) | 128, ...encodeVarint(Math.floor(n / 128))]
}
