// The outbox: commands that change something wait here until they are answered, over closed sockets, reloads
// and tunnels. Each has a key, so that one that was sent twice takes effect once. What cannot be undone waits
// a little before it is sent. Refuses: to keep questions; they are asked again by whoever wants to know.

import { signal } from '@preact/signals'
import type { Command, CommandInput, ErrorCode, Reply, Results } from '@skep/wire/control.ts'
import { showKept, tell } from './notice.ts'
import { words } from './preferences.ts'
import { all, forget, read, type Waiting, write } from './saved.ts'

type Without<T, K extends PropertyKey> = T extends unknown ? Omit<T, K> : never
/** A command as the views say it. */
export type Wish = Without<CommandInput, 'id' | 'key'>
type Result = Results[keyof Results] | null

/** Why the agent did not do it, in its words. */
export class Refused extends Error {
  override readonly name = 'Refused'
}

/** Says so at the foot of the page: for commands whose screen may be closed when their answer comes. */
export const complain = ({ message }: Error): void => tell({ text: words.value.notDone(message) })

type Open = { readonly waiting: Waiting; settle(reply: Reply): void }

const QUESTIONS: readonly Command['command'][] = [
  'browse',
  'devices',
  'export',
  'list',
  'media',
  'pair',
  'push-key',
  'push-test',
  'read',
  'show',
]
const open = new Map<number, Open>()
/** Info-hashes that something is under way for. */
export const pending = signal<ReadonlySet<string>>(new Set())
/** Of the command that takes its time, 0 to 1. */
export const progress = signal<number | null>(null)
let agent = ''
let lastId = 0
let say: (command: CommandInput) => boolean = () => false

/** What was not answered when the page was closed. `sender`: false where nobody hears it now. */
export async function openOutbox(ofAgent: string, sender: typeof say): Promise<void> {
  agent = ofAgent
  say = sender
  open.clear()
  const kept = (await all('outbox')).filter((each) => each.agent === ofAgent).sort((a, b) => a.at - b.at)
  for (const waiting of kept) {
    const id = ++lastId
    const command = { ...waiting.command, id }
    const settle = (reply: Reply): void => {
      if ('error' in reply) complain(refused(reply.error))
    }
    open.set(id, { waiting: { ...waiting, command }, settle })
    // Another window may have taken it back.
    later(id, async () => (await read('outbox', command.key!)) !== undefined)
  }
  count()
}

/**
 * Rejects with `Refused`. Without an agent within reach it waits, and so does its promise. `afterMs`: it can
 * be taken back for so long (`takeBack`).
 */
export function send(wish: Wish, afterMs = 0): Promise<Result> {
  const id = ++lastId
  const isQuestion = QUESTIONS.includes(wish.command)
  const key = newKey()
  const command = { ...wish, id, ...(isQuestion ? {} : { key }) } as CommandInput
  const waiting = { agent, at: Date.now() + afterMs, command }
  if (!isQuestion) void write('outbox', key, waiting)
  return new Promise((resolve, reject) => {
    const settle = (reply: Reply): void =>
      'error' in reply ? reject(refused(reply.error)) : resolve(reply.result)
    open.set(id, { waiting, settle })
    count()
    if (afterMs > 0) later(id, async () => true)
    else say(command)
  })
}

/** The last command, if it has not been sent. */
export function takeBack(): void {
  const last = open.get(lastId)
  if (last === undefined || last.waiting.at <= Date.now()) return
  open.delete(lastId)
  void forget('outbox', last.waiting.command.key!)
  count()
}

function later(id: number, holds: () => Promise<boolean>): void {
  const { at, command } = open.get(id)!.waiting
  const ms = at - Date.now()
  if (ms > 0)
    setTimeout(async () => {
      if (await holds()) {
        if (open.has(id)) say(command)
      } else if (open.delete(id)) count()
    }, ms)
}

/** What is no longer there is so in every language. */
const refused = ({ code, message }: { readonly code: ErrorCode; readonly message: string }): Refused =>
  new Refused(code === 'unknown' ? words.value.gone : message)

/** Everything that waits, in its order: the agent is there again. */
export function resend(): void {
  const now = Date.now()
  for (const { waiting } of open.values()) if (waiting.at <= now && !say(waiting.command)) return
}

export function answered(reply: Reply): void {
  const one = open.get(reply.id)
  if (one === undefined) return
  open.delete(reply.id)
  const { key } = one.waiting.command
  if (key !== undefined) void forget('outbox', key)
  progress.value = null
  count()
  // The screen that sent the command may be closed by now, or the page reloaded.
  if ('result' in reply && reply.result !== null && 'keptCount' in reply.result) showKept(reply.result)
  one.settle(reply)
}

/** `crypto.randomUUID` is for secure pages alone; an agent on the local network may be asked without TLS. */
const newKey = (): string =>
  Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, '0')).join(
    '',
  )

function count(): void {
  const found = new Set<string>()
  for (const { waiting } of open.values()) {
    const { command } = waiting
    if (QUESTIONS.includes(command.command)) continue
    if ('torrents' in command) for (const infoHash of command.torrents ?? []) found.add(infoHash)
    if ('torrent' in command && command.torrent !== null) found.add(command.torrent)
  }
  pending.value = found
}
