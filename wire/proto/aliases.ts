// Deprecated names in the gRPC/Connect APIs, as used by 0.4.0 and earlier. Binary protobuf identifies fields
// by number, so only method names and JSON are affected. Deprecated command-line names are in
// cli/options/aliases.ts.

/** Deprecated method names, by current name. */
export const DEPRECATED_METHODS: Readonly<Record<string, string>> = {
  ListPasskeys: 'ListTickets',
  GetPasskey: 'GetTicket',
  AddPasskey: 'AddTicket',
  RevokePasskey: 'RevokeTicket',
  RotatePasskeyKey: 'RotateTicketKey',
}

/**
 * Current JSON names of request fields, by deprecated name. JSON may use either spelling of a field. An alias
 * applies only to requests that have a field with the current name.
 */
export const REQUEST_FIELD_ALIASES: Readonly<Record<string, string>> = {
  infoHashes: 'entries',
  info_hashes: 'entries',
  ticket: 'passkey',
  tickets: 'passkeys',
  allowPrivate: 'allowPrivateIps',
  allow_private: 'allowPrivateIps',
  peersMost: 'maxPeers',
  peers_most: 'maxPeers',
}

/** Current prefixes of enum values, by deprecated prefix. */
export const ENUM_PREFIX_ALIASES: Readonly<Record<string, string>> = {
  TICKET_MODE: 'PASSKEY_MODE',
  ALLOW_PRIVATE: 'ALLOW_PRIVATE_IPS',
}
