// Which files of a torrent can be played, and their subtitles.

import type { FileRow } from '@skep/wire/agent/control.ts'
import { mediaTypeOf } from '@skep/wire/agent/media-types.ts'
import { matchSubtitles } from '@skep/wire/agent/subtitles.ts'
import { buildFileTree, visibleNodes } from './file-tree.ts'

/** Matches samples, bonus material and subtitle folders, by the names that releases give them. */
const EXTRA_PATH =
  /(^|\/)(subs?|subtitles?|samples?|extras?|featurettes?|trailers?)\/|(^|\/)sample[-.][^/]*$|[-._ ](sample|trailer)\.\w+$/i
const EPISODE_NAME = /(\b|\d|_)(e|ep|episode ?)\d+[^/]*$/i
const SUBTITLE_PATH = /\.(srt|vtt)$/i
/** Subtitles are read into memory. */
const MAX_SUBTITLE_BYTES = 10_000_000
/** The byte order marks of UTF-16. The default is UTF-8. */
const ENCODINGS_BY_FIRST_BYTE: Record<number, string> = { 255: 'utf-16le', 254: 'utf-16be' }
/** The legacy encodings, each with the codes and names of the languages that use it. */
const LANGUAGES_BY_ENCODING = {
  'windows-1250':
    'cs cze ces czech pl pol polish hu hun hungarian ro rum ron romanian sk slo slk slovak sl slv slovenian hr hrv croatian bs bos bosnian',
  'windows-1251':
    'ru rus russian русский uk ukr ukrainian bg bul bulgarian be bel belarusian mk mac mkd macedonian',
  'windows-1253': 'el gre ell greek',
  'windows-1254': 'tr tur turkish',
  'windows-1255': 'he heb hebrew',
  'windows-1256': 'ar ara arabic fa per fas persian',
  'windows-1257': 'lt lit lithuanian lv lav latvian et est estonian',
  'windows-1258': 'vi vie vietnamese',
  'windows-874': 'th tha thai',
  gb18030: 'zh chi zho chs cn hans chinese simplified',
  big5: 'cht tw hk hant traditional',
  shift_jis: 'ja jpn japanese',
  'euc-kr': 'ko kor korean',
}
/** Words that can follow the language in the name of a subtitle file. */
const SUBTITLE_SUFFIX = /^(srt|vtt|forced|full|default|sdh|cc|hi)$/

/** Returns the element that plays a file, or null if there is none. */
export function mediaKindOf({ path }: FileRow): 'audio' | 'video' | null {
  const kind = mediaTypeOf(path)?.split('/')[0]
  return kind === 'audio' || kind === 'video' ? kind : null
}

/** True for a file or folder that comes with a film or series, but is not part of it. */
export function isExtra({ path }: { path: string }): boolean {
  return EXTRA_PATH.test(path)
}

/** Returns the media files that the agent serves, in the order of the file list. */
export function playableFilesOf(files: readonly FileRow[]): FileRow[] {
  const playable = files.filter((file) => mediaKindOf(file) && !file.isUnavailable)
  return visibleNodes(buildFileTree(playable), () => true).flatMap((node) =>
    node.children ? [] : node.files,
  )
}

/**
 * Returns the file that Play opens: the largest one of a film, or else the episode or track with the index
 * `upNext`, or the first one. Returns undefined if it is unavailable, or if most of the torrent is not media.
 */
export function mainFileOf(files: readonly FileRow[], upNext?: number): FileRow | undefined {
  const selected = files.filter(({ priority }) => priority !== 'skip')
  const media = selected.filter(mediaKindOf)
  if (totalBytesOf(media) * 2 < totalBytesOf(selected)) return undefined
  const main = media.every(isExtra) ? media : media.filter((file) => !isExtra(file))
  const largest = main.toSorted((a, b) => b.sizeBytes - a.sizeBytes)[0]
  if (largest === undefined) return undefined
  const parts = main.filter((file) => mediaKindOf(file) === mediaKindOf(largest))
  const isFilm =
    mediaKindOf(largest) === 'video' &&
    !EPISODE_NAME.test(largest.path) &&
    largest.sizeBytes > 0.6 * totalBytesOf(parts)
  const playable = playableFilesOf(isFilm ? [largest] : parts)
  return playable.find(({ file }) => file === upNext) ?? playable[0]
}

function totalBytesOf(files: readonly FileRow[]): number {
  return files.reduce((bytes, { sizeBytes }) => bytes + sizeBytes, 0)
}

/** Returns an M3U playlist. A line break in the untrusted title would add an entry. */
export function toPlaylist(title: string, url: string): string {
  return `#EXTM3U\n#EXTINF:-1,${title.replace(/\p{Cc}/gu, ' ')}\n${url}\n`
}

/** Returns the subtitles of a video that the player can show. */
export function subtitlesOf(video: FileRow, files: readonly FileRow[]): FileRow[] {
  const all = files.filter(
    ({ path, sizeBytes, isUnavailable }) =>
      !isUnavailable && SUBTITLE_PATH.test(path) && sizeBytes <= MAX_SUBTITLE_BYTES,
  )
  const paths = files.map(({ path }) => path)
  return matchSubtitles(all, paths)(video.path)
}

/**
 * Converts SubRip to WebVTT, and leaves the cues of WebVTT as they are. SubRip declares no encoding, so text
 * that is neither UTF-8 nor marked as UTF-16 is read in the encoding of the language in `path`.
 */
export function toWebVtt(bytes: Uint8Array, path = ''): string {
  let text: string
  try {
    text = new TextDecoder(ENCODINGS_BY_FIRST_BYTE[bytes[0]!], { fatal: true }).decode(bytes)
  } catch {
    text = new TextDecoder(legacyEncodingOf(path)).decode(bytes)
  }
  const cues = text
    .replace(/(?<=:\d\d:\d\d)[,.](\d+)/g, (_, fraction) => `.${fraction.padEnd(3, '0')}`)
    .replace(/\{\\[^{}]*\}/g, '')
    // WebVTT would hide the rest of the cue as a tag.
    .replace(/<(?![a-z/]|\d+:)/gi, '&lt;')
  return `WEBVTT\n\n${cues}`
}

/** Accepts `Film.ru.srt`, `2_Russian.forced.srt` and `Rus/Film.srt`. Other words may belong to the title. */
function legacyEncodingOf(path: string): string {
  const [name = '', folder] = path.toLowerCase().split('/').reverse()
  const lastWord = name.match(/\p{L}+/gu)?.findLast((word) => !SUBTITLE_SUFFIX.test(word))
  for (const word of [lastWord, folder])
    for (const [encoding, languages] of Object.entries(LANGUAGES_BY_ENCODING))
      if (word && languages.split(' ').includes(word)) return encoding
  return 'windows-1252'
}
