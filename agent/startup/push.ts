// Loads the Web Push state, and sends a notification for each event.

import { UsageError } from '@skep/runtime/command.ts'
import { agentOptionName } from '@skep/runtime/options/agent-flags.ts'
import { pushAddressPolicy } from '@skep/wire/agent/push.ts'
import { notificationForEvent } from '../api/push/events.ts'
import { PushNotifier, type StoredPushState } from '../api/push/subscriptions.ts'
import type { SessionContext } from '../session/context.ts'
import { saveChanges } from '../session/state/save.ts'
import type { StartupContext } from './agent.ts'

/** Starts Web Push notifications. */
export function openPushNotifier(
  { config, log, shutdownCleanups }: StartupContext,
  { network, hooks, now, recordStore: { database } }: SessionContext,
): PushNotifier {
  const notifier = new PushNotifier({
    storedState: JSON.parse(String(database.readSync('push'))),
    save: (state) => saveChanges(database, [['push', JSON.stringify(state)]]),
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

/** Parses the state file of release 0.6.0. Throws `UsageError` if it is invalid. */
export function parsePushState(text: string, path: string): StoredPushState {
  try {
    const { keys, browsers } = JSON.parse(text) as Partial<StoredPushState>
    if (typeof keys?.privateKey === 'string' && Array.isArray(browsers)) return { keys, browsers }
  } catch {
    // Invalid JSON gets the same `UsageError` as JSON with the wrong shape.
  }
  throw new UsageError(`${path} cannot be read; fix it, or delete it and enable notifications again`)
}
