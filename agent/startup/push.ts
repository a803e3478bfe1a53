// Loads the Web Push state from the data directory and sends a notification for each event. An
// unreadable file is an error and is not replaced, because existing subscriptions depend on its key.

import { join } from 'node:path'
import { UsageError } from '@skep/runtime/command.ts'
import { agentOptionName } from '@skep/runtime/options/agent-flags.ts'
import { pushAddressPolicy } from '@skep/wire/agent/push.ts'
import { notificationForEvent } from '../api/push/events.ts'
import { PushNotifier, type StoredPushState } from '../api/push/subscriptions.ts'
import type { SessionContext } from '../session/context.ts'
import { writeStateFile } from '../session/state/state-store.ts'
import { readFileIfExists } from '../storage/fs/state-files.ts'
import type { StartupContext } from './agent.ts'

const PUSH_STATE_FILE = 'push.json'

/** Starts Web Push notifications. Rejects with `UsageError` if the state file is invalid. */
export async function openPushNotifier(
  { config, log, shutdownCleanups }: StartupContext,
  { network, hooks, now }: SessionContext,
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
  hooks.onEvent = (event, torrent) => {
    const notification = notificationForEvent(event, torrent, now())
    if (notification !== null) notifier.notifyAllSubscribers(notification)
  }
  shutdownCleanups.push(() => notifier.stop())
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
