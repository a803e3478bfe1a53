// Runs the notifications for a replica, checking the seeder counts in the swarm table every 30 seconds.

import type { Logger } from '@skep/cli/log.ts'
import { pushRefusal } from '@skep/wire/agent/push.ts'
import type { WatchedKeys } from '../admin/keys/network-key.ts'
import { Announcer } from '../swarm/announce.ts'
import type { Store } from '../swarm/table/store.ts'
import { type Control, monotonicMs } from '../threads/state.ts'
import { Notices } from './notices.ts'

const CHECK_INTERVAL_MS = 30_000

export type StartNotices = {
  readonly dataDir: string
  readonly pushContact: string
  readonly pushServices: readonly string[]
  readonly keys: WatchedKeys
  readonly store: Store
  readonly control: Control
  readonly log: Logger
}

export function startNotices({ dataDir, keys, store, control, log, ...its }: StartNotices) {
  const announcer = new Announcer(store, 1)
  const notices = new Notices({
    dataDir,
    contact: its.pushContact,
    refusal: pushRefusal(its.pushServices),
    networkKey: () => keys.keys[0]!,
    seeders(infoHash) {
      // The table stores an info hash as five native-endian 32-bit words.
      announcer.scrape(new Int32Array(Uint8Array.fromHex(infoHash).buffer), 0)
      return announcer.seeders
    },
    leads: () => Number.isFinite(control.leadsSince(monotonicMs())),
    note: (reason) => log.warn({ reason }, 'a notification could not be sent'),
  })
  const check = (): Promise<void> =>
    notices.look(monotonicMs()).catch((err: unknown) => log.warn({ err }, 'notifications were not kept'))
  const timer = setInterval(() => void check(), CHECK_INTERVAL_MS)
  return Object.assign(notices, { stop: () => clearInterval(timer) })
}
