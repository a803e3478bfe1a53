// Sanitizes torrent names for the tracker's gRPC/Connect API (docs/reference/tracker-api.md).

/** Maximum name length in UTF-8 bytes. */
const MAX_NAME_BYTES = 255

const utf8Encoder = new TextEncoder()

/**
 * Returns a name that the tracker accepts: one line, without control or bidirectional characters, truncated
 * at a character boundary.
 */
export function sanitizePublishedName(name: string): string {
  const characters = [
    ...name
      .replaceAll(/[\p{Cc}\p{Cs}\u2028-\u202e\u2066-\u2069]+/gu, ' ')
      .trim()
      // Truncate early, since each code unit takes at least one byte.
      .slice(0, MAX_NAME_BYTES + 1),
  ]
  while (utf8Encoder.encode(characters.join('')).length > MAX_NAME_BYTES) characters.pop()
  return characters.join('') || '?'
}
