// The names under which libtorrent stores a torrent's files. It changes some names without recording that in
// its resume data: `AC/DC` becomes `ACDC`.

/** The characters that libtorrent 2.0 and 2.1 drop, and those that they replace with `_`. */
const DROPPED_IN_2_0 = /[/\\\u200e\u200f\u202a-\u202e]/g
const DROPPED_IN_2_1 = /[/\\\u061c\u200b-\u200f\u202a-\u202e\u2060-\u2064\u2066-\u2069\ufeff]/g
// U+FFFD stands for bytes that are not UTF-8.
const REPLACED_IN_2_0 = /[^ -\u{10ffff}]|\ufffd/gu
const REPLACED_IN_2_1 = /[\p{Cc}\ufffd]/gu

/** libtorrent cuts a name after the character that reaches its 240th byte. */
const bytesBeforeCut = new Uint8Array(239)
const encoder = new TextEncoder()

/** Returns the path of a file below the save path, given its components as the torrent spells them. */
export function libtorrentPath(components: readonly string[], isVersion21: boolean): string {
  return (
    components
      .flatMap((text) => {
        const name = text
          .replace(isVersion21 ? DROPPED_IN_2_1 : DROPPED_IN_2_0, '')
          .replace(isVersion21 ? REPLACED_IN_2_1 : REPLACED_IN_2_0, '_')
        if (/^\.{0,2}$/.test(name)) return isVersion21 ? '_' : []
        const { read } = encoder.encodeInto(name, bytesBeforeCut)
        // An extension of up to 8 characters after the cut is kept.
        return name.slice(0, read) + name.slice(read).replace(/^(.).*?(\.[^.]{0,8})?$/su, '$1$2')
      })
      .join('/') || '_'
  )
}
