// Syncs the cluster-wide settings stored in the Raft log with the spec. Command-line options only set their
// initial values at bootstrap, so later changes are sent to the leader and need no restart. The settings are
// rechecked when the spec or the leader changes, and periodically.

import { Code, ConnectError } from '@connectrpc/connect'
import { formatCount } from '@skep/wire/format.ts'
import { parseNetwork } from '@skep/wire/net/network.ts'
import { SETTINGS } from '@skep/wire/tracker/settings.ts'
import type { ControlApiAddress, KubeObject } from '../api/clients.ts'
import { withSpecDefaults } from '../api/defaults.ts'
import { shardNumberOf } from '../api/labels.ts'
import { type AccessListClient, consequenceRecorder } from './access-lists.ts'
import { clusterState, type ReconcileContext } from './context.ts'
import { leaderOf } from './observe.ts'

/** How often the spec's settings are reapplied, which reverts changes made with `skep ctl settings`. */
const SETTINGS_RESYNC_INTERVAL_MS = 60_000
const SETTINGS_IN_SPEC = [
  'allowPrivate',
  'passkeys',
  'presence',
  'hideOwnPeers',
  'allowClients',
  'denyClients',
  'allowOrigins',
  'hotTorrentRate',
] as const

export async function syncSettings(
  context: ReconcileContext,
  lists: Pick<AccessListClient, 'getSettings' | 'setSettings' | 'readList' | 'replaceList'>,
  namespace: string,
  name: string,
): Promise<void> {
  const resource = context.api.getCached('TrackerCluster', namespace, name)
  // The other shards take their settings from shard 0.
  if (resource === null || resource.metadata.deletionTimestamp !== undefined || shardNumberOf(resource) !== 0)
    return
  const { spec, status, metadata } = resource
  if (status?.leader === undefined || spec.paused === true || spec.hibernated === true) return
  const state = clusterState(context, resource)
  const of = `${metadata.generation} ${status.leader} ${status.term}`
  const { lastSettingsSync: before } = state
  if (
    before.generationLeaderAndTerm === of &&
    context.nowMs() - before.recordedAtMs < SETTINGS_RESYNC_INTERVAL_MS
  )
    return
  const at = leaderOf(context, resource)
  if (at === undefined) return
  const fields = withSpecDefaults(spec)
  const current = await lists.getSettings(at)
  const applied: string[] = []
  for (const key of SETTINGS_IN_SPEC) {
    const field = fields[key]
    const value = typeof field === 'object' ? field.join() : field
    // If the spec omits a setting, keep the value that was set with `skep ctl settings`.
    if (value === undefined || value === current[key]) continue
    // Until an upgrade is complete, the replicas take this one from their ConfigMap when they start.
    const { clusterVersion = 0 } = state.lastReports.get(at.podName)?.statusReport ?? {}
    if (key === 'hotTorrentRate' && clusterVersion < SETTINGS[key].clusterVersion) continue
    await lists.setSettings(at, { [key]: value }, consequenceRecorder(context.api, resource)).then(
      () => applied.push(`${key} is ${value}`),
      // A cluster rejects a new setting until its upgrade is complete. That must not delay the others.
      async (error: unknown) => {
        const { code, rawMessage: message } = ConnectError.from(error)
        if (code !== Code.InvalidArgument) throw error
        await context.api.recordEvent({
          regarding: resource,
          type: 'Warning',
          reason: 'SettingRejected',
          message,
        })
      },
    )
  }
  if (applied.length > 0)
    await context.api.recordEvent({
      regarding: resource,
      type: 'Normal',
      reason: 'SettingChanged',
      message: `updated settings: ${applied.join(', ')}`,
    })
  await syncDeniedNetworks(context, lists, at, resource, spec.denyNetworks)
  state.lastSettingsSync = { generationLeaderAndTerm: of, recordedAtMs: context.nowMs() }
}

/**
 * Replaces the cluster's denied client networks with spec.denyNetworks. If the spec omits that field, the
 * list that was set with `skep ctl access networks` is kept.
 */
async function syncDeniedNetworks(
  context: ReconcileContext,
  lists: Pick<AccessListClient, 'readList' | 'replaceList'>,
  at: ControlApiAddress,
  regarding: KubeObject,
  networks: readonly string[] | undefined,
): Promise<void> {
  if (networks === undefined) return
  const desired = networks.map((text) => Buffer.from(parseNetwork(text) ?? []).toString('hex'))
  const hashes = [...new Set(desired)].filter((entry) => entry !== '').sort()
  const seen = await lists.readList(at, 'Networks')
  if (seen.hexEntries.join() === hashes.join() && (seen.isEnabled || hashes.length === 0)) return
  await lists.replaceList(at, 'Networks', hashes, seen.revision, consequenceRecorder(context.api, regarding))
  const message = `updated the deny list: ${formatCount(hashes.length, 'network')}`
  await context.api.recordEvent({ regarding, type: 'Normal', reason: 'SettingChanged', message })
}
