// What a salvage has found, and the message that tells the user.

const MAX_NAMES_IN_MESSAGE = 10

/** The reasons why a whole database may be outdated. */
const DOUBTS = {
  older: "The agent's state is older than its last change, as when a backup is restored.",
  unproven: "The agent's state may be from a backup: state.db.commit is missing or does not match it.",
  mixed: "A part of the agent's state is older than the rest, as when the disk has lost a write.",
}
export type Doubt = keyof typeof DOUBTS

/** What a salvage has found and done. */
export type Findings = {
  readonly isDamaged: boolean
  readonly doubt: Doubt | null
  readonly hasUnreadablePages: boolean
  /** When the copy was made, or null if no row was taken from it. */
  readonly copiedAt: Date | null
  /** One description for each damaged row. */
  readonly affected: readonly string[]
}

export function summarize({ isDamaged, doubt, hasUnreadablePages, copiedAt, affected }: Findings): string {
  const sentences = doubt === null ? [] : [DOUBTS[doubt]]
  if (hasUnreadablePages) {
    const outcome = copiedAt
      ? `was restored from its copy of ${copiedAt.toISOString()}`
      : 'had no usable copy'
    sentences.push(`The agent's state was damaged or missing, and what was unreadable ${outcome}.`)
  } else if (isDamaged)
    sentences.push(
      `The agent's state was damaged, and was repaired${copiedAt ? ` with its copy of ${copiedAt.toISOString()}` : ''}.`,
    )
  const unnamedCount = affected.length - MAX_NAMES_IN_MESSAGE
  if (affected.length > 0)
    sentences.push(
      `Damaged: ${affected.slice(0, MAX_NAMES_IN_MESSAGE).join(', ')}${unnamedCount > 0 ? `, and ${unnamedCount} more in the log` : ''}.`,
    )
  if (doubt !== null || hasUnreadablePages)
    sentences.push(
      'Check the torrents and the settings, because changes may be lost.',
      'All existing files now count as yours, short links have ended, and devices must pair again.',
    )
  else if (affected.length > 0)
    sentences.push(
      'Check what is listed, and add it again if it is missing.',
      'The files of a listed torrent now count as yours, and its short link has ended. Nothing else has changed.',
    )
  else sentences.push('Nothing was lost.')
  return sentences.join(' ')
}
