// The rule by which the tracker and the web UI search the names of torrents.

/** Returns a test for names that contain every word of `query`, in any order and any case. */
export function nameMatcher(query: string): (name: string) => boolean {
  const words = query.toLowerCase().split(/\s+/)
  return (name) => {
    const lowercase = name.toLowerCase()
    return words.every((word) => lowercase.includes(word))
  }
}
