// Loads the Web Push state, and sends a notification for each event.

import { agentOptionName } from '@skep/runtime/options/agent-flags.ts'
import { pushAddressPolicy } from '@skep/wire/agent/push.ts'
import { notificationForEvent } from '../api/push/events.ts'
import { PushNotifier } from '../api/push/subscriptions.ts'
import type { SessionContext } from '../session/context.ts'
import { saveChanges } from '../session/state/save.ts'
import { put } from '../storage/schema/keys.ts'
import type { StartupContext } from './context.ts'

/** Starts Web Push notifications. */
export async function openPushNotifier(
  { config, log, shutdownCleanups }: StartupContext,
  { network, hooks, now, recordStore: { database } }: SessionContext,
): Promise<PushNotifier> {
  const notifier = new PushNotifier({
    storedState: await database.get('push'),
    save: (state) => saveChanges(database, [put('push', state)]),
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
