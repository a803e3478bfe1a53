// The web UI's state as signals: the agent's torrents, the user's view selection and the connection state.

import { batch, computed, type Signal, signal } from '@preact/signals'
import type { AgentRow, Details, MessageFromAgent, TorrentRow } from '@skep/wire/agent/control.ts'
import { AGENTS_PATH } from '@skep/wire/agent/control-socket.ts'
import { pairingCodeIn, parseRoute, type Route } from '../model/route.ts'
import {
  affectsOrder,
  countByFilter,
  countByGroup,
  filterAndSortTorrents,
  GROUPINGS,
  type Selection,
} from '../model/selection.ts'
import { type TransferChanges, Transfers } from '../model/transfers.ts'
import { type PairedAgent, read, readAll, remove, write } from '../storage/indexed-db.ts'
import { viewState } from '../storage/view-state.ts'
import { AgentLink, connectToOwnAgent, type LinkState, type Socket } from './connection.ts'
import { commandProgress, handleReply, openOutbox, resendPendingCommands } from './outbox.ts'
import type { PairingResult } from './pairing.ts'
import { dataSaverEnabled } from './preferences.ts'

/** Minimum interval between writes of the cached state, in milliseconds. */
const CACHE_INTERVAL_MS = 5000
/** Added to that interval per torrent, because large states are slow to write. */
const CACHE_INTERVAL_PER_TORRENT_MS = 10

export const route = signal<Route>(parseRoute(location.hash))
export const currentPairedAgent = signal<PairedAgent | null>(null)
export const linkState = signal<LinkState>('connecting')
export type PairingFailure = Extract<PairingResult, { refused: string }>['refused']
/** The reason why this browser was rejected, or null. */
export const rejectionReason = signal<PairingFailure | 'revoked' | null>(null)
/** Unix time in milliseconds of the cached state being shown, or null if the state is live. */
export const staleSince = signal<number | null>(null)
export const agent = signal<AgentRow | null>(null)
export const selection = signal<Selection>({
  filter: 'all',
  order: 'added',
  search: '',
  label: null,
  ...viewState.selection,
})
selection.subscribe((chosen) => {
  viewState.selection = chosen
})
export const torrentDetails = signal<Details | null>(null)

/** Hook for torrent changes, set when the web UI raises notifications itself (notifications.ts). */
export const torrentChangeHook: { listener: ((before: TorrentRow, after: TorrentRow) => void) | null } = {
  listener: null,
}

const transfers = new Transfers()
const rowSignals = new Map<string, Signal<TorrentRow>>()
/** Incremented when the order or membership of the list may have changed. */
const torrentListVersion = signal(0)

export const categories = computed(() => agent.value?.categories)
/** The number of torrents per category, label and tracker. */
export const groupCounts = computed(() => {
  torrentListVersion.value
  const rows = [...transfers.torrents.values()]
  return {
    category: countByGroup(
      rows,
      'category',
      categories.value?.map(({ name }) => name),
    ),
    label: countByGroup(rows, 'label'),
    tracker: countByGroup(rows, 'tracker'),
  }
})
export const visibleTorrents = computed(() => {
  const chosen = { ...selection.value }
  const counts = groupCounts.value
  // Ignore the filter of a group that no longer exists.
  for (const grouping of GROUPINGS) if (!counts[grouping].has(chosen[grouping]!)) chosen[grouping] = null
  return filterAndSortTorrents(transfers.torrents.values(), chosen)
})
/** True if a queue limit applies to any torrent. */
export const hasQueue = computed(() => {
  torrentListVersion.value
  return [...transfers.torrents.values()].some((row) => row.queuePosition)
})

/** The v1 and the truncated v2 info-hash of each hybrid torrent, as a tracker sees them. */
export const hybridHashPairs = computed(() => {
  torrentListVersion.value
  return [...transfers.torrents.values()].flatMap(({ infoHash, infoHashV2 }) =>
    infoHashV2 && !infoHashV2.startsWith(infoHash) ? [[infoHash, infoHashV2.slice(0, 40)]] : [],
  )
})

export function changeSelection(change: Partial<Selection>): void {
  selection.value = { ...selection.value, ...change }
}

export const filterCounts = computed(() => {
  torrentListVersion.value
  return countByFilter(transfers.torrents.values())
})

/** Returns a torrent's own signal, which updates without re-rendering the list. */
export const rowOf = (infoHash: string): Signal<TorrentRow> | undefined => rowSignals.get(infoHash)

/** True if a tracker serves the web UI, in which case agents are reached only through its relay. */
export const isServedByTracker = location.pathname === AGENTS_PATH
/** Returns the paired agents that can be used from this origin. */
export const listPairedAgents = async (): Promise<PairedAgent[]> =>
  // On a tracker's origin, the cluster UI stores its own token in the same place.
  (await readAll('agents')).filter(({ key }) => !isServedByTracker || key !== undefined)

/** Returns an agent's display name, falling back to the host name or a key prefix. */
export const agentDisplayName = ({ name, key }: PairedAgent): string =>
  name || (key === undefined ? location.hostname : key.slice(0, 6))
/** True if more than one agent is paired. */
export const hasSeveralAgents = signal(false)

let agentLink: AgentLink | null = null
let lastCachedAtMs = 0

/** Starts the app: handles a token or pairing code in the URL, or else connects to the last used agent. */
export async function startStore(): Promise<void> {
  addEventListener('hashchange', () => {
    if (!pairFromFragment(location.hash)) route.value = parseRoute(location.hash)
  })
  if (pairFromFragment(location.hash)) return
  const token = /^#token=([\w-]+)$/.exec(location.hash)?.[1]
  if (token !== undefined) {
    history.replaceState(null, '', '#/transfers')
    route.value = parseRoute('')
    await pair({ id: 'own', name: '', token })
    return
  }
  const known = await listPairedAgents()
  hasSeveralAgents.value = known.length > 1
  const last = await read('preferences', 'agent')
  const pairedAgent = known.find(({ id }) => id === last) ?? known[0]
  if (pairedAgent !== undefined) await connect(pairedAgent)
  else linkState.value = 'refused'
}

/** Switches to another agent. It reloads the app, so that no state carries over. */
export async function switchAgent(id: string, address = '#/transfers'): Promise<void> {
  await write('preferences', 'agent', id)
  history.replaceState(null, '', address)
  viewState.top = 0
  delete viewState.selection
  location.reload()
}

/** The last code tried. Some browsers deliver a launch URL twice. */
export const lastTriedPairingCode = signal('')

/**
 * Starts pairing if the fragment has a code, and otherwise returns false. The outcome appears in `linkState`
 * and `rejectionReason`.
 */
export function pairFromFragment(fragment: string): boolean {
  const code = pairingCodeIn(fragment)
  if (code === null) return false
  history.replaceState(null, '', '#/transfers')
  route.value = parseRoute('')
  if (code !== lastTriedPairingCode.value) void pairWithCode(code)
  return true
}

/** Pairs with a code. Resolves to the reason for failure, or null on success. */
export async function pairWithCode(code: string): Promise<PairingFailure | null> {
  lastTriedPairingCode.value = code
  const known = await listPairedAgents()
  const { redeemPairingCode: trade } = await import('./pairing.ts')
  const result = await trade(code, known, isServedByTracker)
  if ('token' in result) {
    await pair(result)
    return null
  }
  if (linkState.value !== 'open') rejectionReason.value = result.refused
  // The user may have reopened an old pairing URL and be paired already.
  if (known.length === 0) linkState.value = 'refused'
  else if (currentPairedAgent.value === null) await connect(known[0]!)
  return result.refused
}

export async function pair(pairedAgent: PairedAgent): Promise<void> {
  await write('agents', pairedAgent.id, pairedAgent)
  if (currentPairedAgent.value !== null && currentPairedAgent.value.id !== pairedAgent.id)
    return await switchAgent(pairedAgent.id)
  await write('preferences', 'agent', pairedAgent.id)
  await connect(pairedAgent)
}

async function connect(pairedAgent: PairedAgent): Promise<void> {
  agentLink?.end()
  const last = await read('states', pairedAgent.id)
  if (last !== undefined && agent.value === null)
    batch(() => {
      applyChanges(transfers.loadCached(last.agent, last.torrents))
      staleSince.value = last.at
    })
  await openOutbox(pairedAgent.id, (command) => agentLink?.send(command) ?? false)
  // Screens may send commands from here on.
  currentPairedAgent.value = pairedAgent
  agentLink = new AgentLink(await createSocketFactory(pairedAgent), { onMessage, onStateChange })
}

/** Returns a function that opens a socket to the agent. */
export async function createSocketFactory({ key, token }: PairedAgent): Promise<() => Socket> {
  if (key === undefined) return () => connectToOwnAgent(token)
  const { connectViaRelay } = await import('./relay-socket.ts')
  const ownToken =
    (await listPairedAgents()).find((pairedAgent) => pairedAgent.key === undefined)?.token ?? null
  return () => connectViaRelay(key, token, ownToken)
}

function onStateChange(state: LinkState): void {
  linkState.value = state
  if (state !== 'refused') return
  // Delete the cached state, so that a lost phone shows nothing after it is revoked.
  rejectionReason.value ??= 'revoked'
  agent.value = null
  void remove('states', currentPairedAgent.value!.id)
}

/** Returns the `dataSaver` field only when needed, because older agents do not know it. */
const dataSaverField = (): { dataSaver?: true } => (dataSaverEnabled.value ? { dataSaver: true } : {})

function subscribe(): void {
  agentLink?.send({ id: 0, command: 'subscribe', ...dataSaverField() })
}

function onMessage(message: MessageFromAgent): void {
  switch (message.kind) {
    case 'welcome':
      rejectionReason.value = null
      subscribe()
      resendPendingCommands()
      watchCurrentTorrent()
      return
    case 'state':
    case 'patch': {
      const taken = transfers.apply(message)
      if (taken === null) subscribe()
      else
        batch(() => {
          applyChanges(taken)
          staleSince.value = null
        })
      return
    }
    case 'details': {
      const before = torrentDetails.value?.infoHash === message.infoHash ? torrentDetails.value : null
      torrentDetails.value = { ...before, ...message, ...mergeFileRows(before, message) }
      return
    }
    case 'progress':
      commandProgress.value = message.progress
      return
    case 'reply':
      handleReply(message)
  }
}

/** Merges file rows. An update contains only the changed ones. */
function mergeFileRows(before: Details | null, { files }: Details): Pick<Details, 'files'> {
  if (files === undefined || before?.files === undefined) return files === undefined ? {} : { files }
  const merged = [...before.files]
  for (const row of files) merged[row.file] = row
  return { files: merged }
}

function applyChanges({ changed, removed }: TransferChanges): void {
  agent.value = transfers.agent
  const { order } = selection.peek()
  let moved = removed.length > 0
  for (const infoHash of removed) rowSignals.delete(infoHash)
  for (const infoHash of changed) {
    const row = transfers.torrents.get(infoHash)!
    const known = rowSignals.get(infoHash)
    moved ||= known === undefined || affectsOrder(known.peek(), row, order)
    if (known === undefined) rowSignals.set(infoHash, signal(row))
    else {
      torrentChangeHook.listener?.(known.peek(), row)
      known.value = row
    }
  }
  if (moved) torrentListVersion.value++
  cacheState()
}

function cacheState(): void {
  const now = Date.now()
  const pause = CACHE_INTERVAL_MS + rowSignals.size * CACHE_INTERVAL_PER_TORRENT_MS
  if (now - lastCachedAtMs < pause || currentPairedAgent.value === null || transfers.agent === null) return
  lastCachedAtMs = now
  void write('states', currentPairedAgent.value.id, {
    agent: transfers.agent,
    torrents: [...transfers.torrents.values()],
    at: now,
  })
}

/** Subscribes to the details of the torrent on screen. */
function watchCurrentTorrent(): void {
  const at = route.value
  const torrent = at.screen === 'torrent' ? at.infoHash : null
  if (torrent !== torrentDetails.value?.infoHash) torrentDetails.value = null
  agentLink?.send({ id: 0, command: 'watch', torrent, ...dataSaverField() })
}
route.subscribe(watchCurrentTorrent)
dataSaverEnabled.subscribe(() => {
  subscribe()
  watchCurrentTorrent()
})
