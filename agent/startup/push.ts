// Loads the Web Push state from the data directory and starts polling torrents for notifications. An
// unreadable file is an error and is not replaced, because existing subscriptions depend on its key.

import { join } from 'node:path'
import { UsageError } from '@skep/runtime/command.ts'
import { agentOptionName } from '@skep/runtime/options/agent-flags.ts'
import { pushAddressPolicy } from '@skep/wire/agent/push.ts'
import { NotificationDetector } from '../api/push/events.ts'
import { PushNotifier, type StoredPushState } from '../api/push/subscriptions.ts'
import type { Network } from '../network/network.ts'
import type { ControlledAgent } from '../session/state/controlled-agent.ts'
import { writeStateFile } from '../session/state/state-store.ts'
import { readFileIfExists } from '../storage/fs/state-files.ts'
import type { StartupContext } from './agent.ts'

const PUSH_STATE_FILE = 'push.json'
/** Interval at which the torrents are checked for events to notify about, in milliseconds. */
const TORRENT_POLL_INTERVAL_MS = 2000

/** Starts Web Push notifications. Rejects with `UsageError` if the state file is invalid. */
export async function openPushNotifier(
  { config, log, shutdownCleanups }: StartupContext,
  agent: ControlledAgent,
  network: Network,
): Promise<PushNotifier> {
  const path = join(config.dataDir, PUSH_STATE_FILE)
  const text = await readFileIfExists(path)
  const notifier = new PushNotifier({
    storedState: text === null ? null : parsePushState(String(text), path),
    save: (state) => writeStateFile(path, `${JSON.stringify(state, null, 1)}\n`),
    contact: config.pushContact,
    agentName: config.name,
    checkAddress: pushAddressPolicy(config.pushServices, agentOptionName('push-services')),
    ...(network.isDirect
      ? {}
      : { createAgent: (allowsAddress) => network.createHttpAgents({ allowsAddress })['https:'] }),
    onSendError: (reason) => log.warn({ reason }, 'cannot send a notification'),
  })
  const detector = new NotificationDetector()
  // Poll even without subscribers, so that a new subscriber gets the very next event.
  const poll = (): void => {
    for (const notification of detector.detectNotifications(agent.listTorrentRows(true), Date.now()))
      notifier.notifyAllSubscribers(notification)
  }
  poll()
  const timer = setInterval(poll, TORRENT_POLL_INTERVAL_MS)
  shutdownCleanups.push(() => {
    clearInterval(timer)
    notifier.stop()
  })
  return notifier
}

/** Parses the state file. Throws `UsageError` if it is invalid. */
function parsePushState(text: string, path: string): StoredPushState {
  try {
    const { keys, browsers } = JSON.parse(text) as Partial<StoredPushState>
    if (typeof keys?.privateKey === 'string' && Array.isArray(browsers)) return { keys, browsers }
  } catch {
    // Invalid JSON gets the same `UsageError` as JSON with the wrong shape.
  }
  throw new UsageError(`${path} cannot be read; fix it, or delete it and enable notifications again`)
}
