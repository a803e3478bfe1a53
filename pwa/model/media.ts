// Which files of a torrent can be played, and their subtitles.

import type { FileRow } from '@skep/wire/agent/control.ts'

const AUDIO_PATH = /\.(mp3|m4a|ogg|oga|opus|flac|wav)$/i
const VIDEO_PATH = /\.(mp4|m4v|webm|mkv|mov)$/i
const SUBTITLE_PATH = /\.(srt|vtt)$/i
/** Subtitles are read into memory. */
const MAX_SUBTITLE_BYTES = 10_000_000
/** The byte order marks of UTF-16. The default is UTF-8. */
const ENCODINGS_BY_FIRST_BYTE: Record<number, string> = { 255: 'utf-16le', 254: 'utf-16be' }

/** Returns the element that plays a file, or null if there is none. */
export function mediaKindOf({ path }: FileRow): 'audio' | 'video' | null {
  return AUDIO_PATH.test(path) ? 'audio' : VIDEO_PATH.test(path) ? 'video' : null
}

/** Returns the subtitles that are named after a video, or else those that are named after no other file. */
export function subtitlesOf(video: FileRow, files: readonly FileRow[]): FileRow[] {
  const all = files.filter(
    ({ path, sizeBytes }) => SUBTITLE_PATH.test(path) && sizeBytes <= MAX_SUBTITLE_BYTES,
  )
  const own = all.filter(isNamedAfter(video))
  if (own.length > 0) return own
  const taken = new Set(files.filter(mediaKindOf).flatMap((other) => all.filter(isNamedAfter(other))))
  return all.filter((file) => !taken.has(file))
}

/** For `Show/E1.mkv`, it accepts `Show/E1.en.srt`, `Show/Subs/E1.srt` and `Show/Subs/E1/English.srt`. */
function isNamedAfter(video: FileRow): (subtitle: FileRow) => boolean {
  const [, folder, name] = /^(.*\/|)(.*)\./s.exec(video.path)!
  return ({ path }) =>
    path.startsWith(folder!) && ['.', '/'].some((end) => `/${path}`.includes(`/${name}${end}`))
}

/**
 * Converts SubRip to WebVTT, and leaves the cues of WebVTT as they are. SubRip declares no encoding, so text
 * that is neither UTF-8 nor marked as UTF-16 is read as Windows-1252.
 */
export function toWebVtt(bytes: Uint8Array): string {
  let text: string
  try {
    text = new TextDecoder(ENCODINGS_BY_FIRST_BYTE[bytes[0]!], { fatal: true }).decode(bytes)
  } catch {
    text = new TextDecoder('windows-1252').decode(bytes)
  }
  const cues = text
    .replace(/(?<=:\d\d:\d\d)[,.](\d+)/g, (_, fraction) => `.${fraction.padEnd(3, '0')}`)
    .replace(/\{\\[^{}]*\}/g, '')
    // WebVTT would hide the rest of the cue as a tag.
    .replace(/<(?![a-z/]|\d+:)/gi, '&lt;')
  return `WEBVTT\n\n${cues}`
}
