// Notifications of this agent, as they lie in its data folder, and the clock that looks for news. Refuses: to
// begin anew where the file cannot be read: browsers would be subscribed with a key that nobody has.

import { join } from 'node:path'
import { UsageError } from '@skep/cli/command.ts'
import type { Logger } from '@skep/cli/log.ts'
import type { TorrentRow } from '@skep/wire/control.ts'
import { pushRefusal } from '@skep/wire/push.ts'
import { Refusal } from '../control/refusal.ts'
import { readWhole, writeWhole } from '../files.ts'
import { News } from './news.ts'
import { type KeptPushes, Pushes } from './pushes.ts'

const FILE = 'push.json'
/** Between two looks at the torrents, milliseconds. */
const LOOK_MS = 2000

export type OpenPushes = {
  readonly dataDir: string
  readonly name: string | null
  /** `mailto:` or `https:`. */
  readonly contact: string
  /** URLs of push services that may lie on private networks. */
  readonly services: readonly string[]
  readonly torrents: () => Iterable<TorrentRow>
  readonly log: Logger
  readonly ends: (() => unknown)[]
}

/** Rejects: UsageError. */
export async function openPushes(options: OpenPushes): Promise<Pushes> {
  const { dataDir, name, contact, services, torrents, log, ends } = options
  const path = join(dataDir, FILE)
  const text = await readWhole(path)
  const pushes = new Pushes({
    known: text === null ? null : readPushes(String(text), path),
    save: (kept) =>
      writeWhole(path, `${JSON.stringify(kept, null, 1)}\n`).catch(({ message }: Error) => {
        throw new Refusal('impossible', `cannot save the push subscriptions: ${message}`)
      }),
    ...{ contact, from: name },
    refusal: pushRefusal(services),
    note: (reason) => log.warn({ reason }, 'cannot send a notification'),
  })
  const news = new News()
  // Also while nobody is told: whoever allows notifications hears of what ends a moment later.
  const look = (): void => {
    for (const notice of news.look(torrents(), Date.now())) pushes.tell(notice)
  }
  look()
  const timer = setInterval(look, LOOK_MS)
  ends.push(() => {
    clearInterval(timer)
    pushes.stop()
  })
  return pushes
}

/** Throws: UsageError. */
function readPushes(text: string, path: string): KeptPushes {
  try {
    const { keys, browsers } = JSON.parse(text) as Partial<KeptPushes>
    if (typeof keys?.privateKey === 'string' && Array.isArray(browsers)) return { keys, browsers }
  } catch {
    // Said below.
  }
  throw new UsageError(`${path} cannot be read; fix it, or delete it and enable notifications again`)
}
