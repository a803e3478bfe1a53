// Fits untrusted text into one line of a terminal. This is the only module that imports string-width.

import { createRequire } from 'node:module'

/** Control, invisible and bidirectional characters. The joiners used in emoji and Persian are allowed. */
const UNSAFE_CHARACTERS = /(?![\u200c\u200d])[\p{C}\p{Zl}\p{Zp}]/gu
let graphemeSegmenter: Intl.Segmenter | undefined
let unicodeWidth: typeof import('string-width').default | undefined

/** Returns the width in terminal columns. ASCII text needs no Unicode tables, which are slow to load. */
function stringWidth(text: string): number {
  if (/^[ -~]*$/.test(text)) return text.length
  unicodeWidth ??= createRequire(import.meta.url)('string-width').default
  return unicodeWidth!(text)
}

/**
 * Replaces line breaks and invisible characters with U+FFFD, so that a name can neither forge a line nor
 * shift a column. The terminal itself is protected by streams.ts.
 */
export function sanitizeForTerminal(text: string): string {
  return /[^ -~]/.test(text) ? text.replaceAll(UNSAFE_CHARACTERS, '\ufffd') : text
}

/** Truncates text to `columns` terminal columns, with an ellipsis. */
export function truncateToColumns(text: string, columns: number): string {
  if (columns === Infinity || stringWidth(text) <= columns) return text
  graphemeSegmenter ??= new Intl.Segmenter('en', { granularity: 'grapheme' })
  let prefix = ''
  let used = 0
  for (const { segment } of graphemeSegmenter.segment(text)) {
    used += stringWidth(segment)
    if (used >= columns) break
    prefix += segment
  }
  return columns < 1 ? '' : `${prefix}…`
}
