// Names of torrents as the typed service takes them (docs/reference/tracker-api.md). Refuses: nothing; what
// cannot be a name becomes one.

/** Longest name that a tracker takes, bytes of UTF-8. */
const NAME_MOST_BYTES = 255

const utf8 = new TextEncoder()

/** A name that is taken: one line without what steers or turns text, cut between characters. */
export function publishedName(name: string): string {
  const characters = [
    ...name
      .replaceAll(/[\p{Cc}\p{Cs}\u2028-\u202e\u2066-\u2069]+/gu, ' ')
      .trim()
      // More have more bytes, too.
      .slice(0, NAME_MOST_BYTES + 1),
  ]
  while (utf8.encode(characters.join('')).length > NAME_MOST_BYTES) characters.pop()
  return characters.join('') || '?'
}
