// The outbox. Mutating commands are stored until the agent replies, so they survive disconnects and reloads.
// Each has an idempotency key, so a resend takes effect only once. Destructive commands can be delayed to
// allow undo. Queries are not persisted.

import { signal } from '@preact/signals'
import type { Command, CommandInput, Reply, Results } from '@skep/wire/agent/control.ts'
import { type OutboxEntry, read, readAll, remove, write } from '../storage/indexed-db.ts'
import { currentPairedAgent } from './paired-agent.ts'
import { messages } from './preferences.ts'
import { showKeptFiles, showToast } from './toast.ts'

type DistributiveOmit<T, K extends PropertyKey> = T extends unknown ? Omit<T, K> : never
/** A command as the views submit it, without ID or key. */
export type CommandRequest = DistributiveOmit<CommandInput, 'id' | 'key'>
type Result = Results[keyof Results] | null

/**
 * Shows a command error in the notification bar, for commands whose screen may have closed by the time of the
 * reply.
 */
export function showCommandError({ message }: Error): void {
  showToast({ text: messages.value.commandFailed(message) })
}

type PendingCommand = { readonly waiting: OutboxEntry; settle(reply: Reply): void }

/**
 * The queries that have fields, and `link`, which is safe to repeat. A command without fields is always a
 * query.
 */
const QUERY_COMMANDS: readonly Command['command'][] = [
  'browse',
  'export',
  'link',
  'media',
  'push-test',
  'show',
]
const pendingCommandsById = new Map<number, PendingCommand>()
/** Infohashes of the torrents that have a command pending. */
export const pendingInfoHashes = signal<ReadonlySet<string>>(new Set())
/** Progress of the current long-running command, from 0 to 1, or null if there is none. */
export const commandProgress = signal<number | null>(null)
let lastCommandId = 0
let lastDelayedCommandId = 0
let transmit: (command: CommandInput) => boolean = () => false

/**
 * Loads the commands that were still pending when the app was closed. `sender` returns false while
 * disconnected.
 */
export async function openOutbox(ofAgent: string, sender: typeof transmit): Promise<void> {
  transmit = sender
  pendingCommandsById.clear()
  const stored = (await readAll('outbox'))
    .filter((each) => each.agent === ofAgent)
    .sort((a, b) => a.at - b.at)
  for (const waiting of stored) {
    const id = ++lastCommandId
    const command = { ...waiting.command, id }
    const settle = (reply: Reply): void => {
      if ('error' in reply) showCommandError(toError(reply.error))
    }
    pendingCommandsById.set(id, { waiting: { ...waiting, command }, settle })
    // Another tab may have undone it.
    sendWhenDue(id, async () => (await read('outbox', command.key!)) !== undefined)
  }
  updatePending()
}

/**
 * Sends a command. The promise stays pending while the agent is unreachable, and rejects if the agent rejects
 * the command. `afterMs` delays sending, so that the command can be undone.
 */
export function send(request: CommandRequest, afterMs = 0): Promise<Result> {
  const id = ++lastCommandId
  const isQuery = QUERY_COMMANDS.includes(request.command) || Object.keys(request).length === 1
  const { id: agent = '', agentId } = currentPairedAgent.peek() ?? {}
  const key = newIdempotencyKey()
  const command = { ...request, id, ...(isQuery ? {} : { key, agentId }) } as CommandInput
  const waiting = { agent, at: Date.now() + afterMs, command }
  if (!isQuery) void write('outbox', key, waiting)
  return new Promise((resolve, reject) => {
    const settle = (reply: Reply): void =>
      'error' in reply ? reject(toError(reply.error)) : resolve(reply.result)
    pendingCommandsById.set(id, { waiting, settle })
    updatePending()
    if (afterMs > 0) {
      lastDelayedCommandId = id
      sendWhenDue(id, async () => true)
    } else transmit(command)
  })
}

/** Undoes the last delayed command if it has not been sent yet. Other commands may have followed it. */
export function undoLastCommand(): void {
  const last = pendingCommandsById.get(lastDelayedCommandId)
  if (last === undefined || last.waiting.at <= Date.now()) return
  pendingCommandsById.delete(lastDelayedCommandId)
  void remove('outbox', last.waiting.command.key!)
  updatePending()
}

function sendWhenDue(id: number, isStillWanted: () => Promise<boolean>): void {
  const { at, command } = pendingCommandsById.get(id)!.waiting
  const ms = at - Date.now()
  if (ms > 0)
    setTimeout(async () => {
      if (await isStillWanted()) {
        if (pendingCommandsById.has(id)) transmit(command)
      } else if (pendingCommandsById.delete(id)) updatePending()
    }, ms)
}

/** Converts an error reply. The error for an unknown torrent gets a translated message. */
function toError({ message, infoHash }: Extract<Reply, { error: unknown }>['error']): Error {
  return new Error(infoHash ? messages.value.torrentNotFound : message)
}

/** Resends the pending commands in order after a reconnect. */
export function resendPendingCommands(): void {
  const now = Date.now()
  for (const { waiting } of pendingCommandsById.values())
    if (waiting.at <= now && !transmit(waiting.command)) return
}

export function handleReply(reply: Reply): void {
  const one = pendingCommandsById.get(reply.id)
  if (one === undefined) return
  pendingCommandsById.delete(reply.id)
  const { key } = one.waiting.command
  if (key !== undefined) void remove('outbox', key)
  commandProgress.value = null
  updatePending()
  // The screen that sent the command may be closed by now, or the page reloaded.
  if ('result' in reply && reply.result !== null && 'keptCount' in reply.result) showKeptFiles(reply.result)
  one.settle(reply)
}

/**
 * Generates an idempotency key. `crypto.randomUUID` needs a secure context, which an agent on plain HTTP
 * lacks.
 */
function newIdempotencyKey(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) =>
    byte.toString(16).padStart(2, '0'),
  ).join('')
}

function updatePending(): void {
  const found = new Set<string>()
  for (const { waiting } of pendingCommandsById.values()) {
    const { command } = waiting
    if (QUERY_COMMANDS.includes(command.command)) continue
    if ('torrents' in command) for (const infoHash of command.torrents ?? []) found.add(infoHash)
    if ('torrent' in command && typeof command.torrent === 'string') found.add(command.torrent)
  }
  pendingInfoHashes.value = found
}
