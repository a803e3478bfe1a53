// Asks all replicas once a second how they are, as long as somebody looks. Refuses: to give up with the
// replica that was asked first: any that answers knows the others.

import { batch, signal } from '@preact/signals'
import { type Instance, instancesOf, type Status, upgraded } from '../model/cluster.ts'
import { type ClusterEvent, reignsOf } from '../model/elections.ts'
import { type Sample, withSample } from '../model/history.ts'
import { NOTHING_SEEN, watched } from '../model/promises.ts'
import { CallError, call, eventsSince, PATIENCE_MS } from './calls.ts'

/** Between two questions, milliseconds. */
const PERIOD_MS = 1000
const LOST_PATIENCE_MS = 800

export const instances = signal<readonly Instance[]>([])
/** As each replica that answers has seen them. */
export const events = signal<ReadonlyMap<string, readonly ClusterEvent[]>>(new Map())
/** What they did, a look after the other. */
export const samples = signal<readonly Sample[]>([])
export const promises = signal(NOTHING_SEEN)
let last: { readonly atMs: number; readonly instances: readonly Instance[] } | null = null
/** The token opens nothing, or no more. */
export const refused = signal(false)
/** Why nothing is seen; empty: all is well. */
export const trouble = signal('')

/** Until the function is called that it returns. */
export function watch(): () => void {
  let timer = 0
  let ended = false
  const look = async (): Promise<void> => {
    if (document.visibilityState === 'visible') await ask()
    if (!ended) timer = window.setTimeout(look, PERIOD_MS)
  }
  void look()
  return () => {
    ended = true
    clearTimeout(timer)
  }
}

async function ask(): Promise<void> {
  try {
    const first = upgraded(await call<Status>('Status'))
    const own = first.name ?? ''
    const known = [
      ...(first.raft?.members ?? []),
      ...instances.value.map(({ name }) => ({ name, connection: '' })),
    ]
    const others = known.filter(
      ({ name }, i) => name !== own && known.findIndex((one) => one.name === name) === i,
    )
    const told = await Promise.all(
      others.map(async ({ name, connection }) => {
        // Whom the others do not reach may answer us all the same, but nobody waits long where it did not.
        const answers = instances.value.some((one) => one.name === name && one.status !== null)
        const patienceMs = answers || connection === 'connected' ? PATIENCE_MS : LOST_PATIENCE_MS
        return [name, await call<Status>('Status', {}, name, patienceMs).then(upgraded, () => null)] as const
      }),
    )
    const all = new Map([[own, first] as const, ...told])
    const now = { atMs: Date.now(), instances: instancesOf(all) }
    const seen = await Promise.all(
      [...all]
        .filter(([, status]) => status !== null)
        .map(async ([name]) => [name, await newsOf(name)] as const),
    )
    batch(() => {
      trouble.value = ''
      refused.value = false
      samples.value = withSample(samples.value, last, now)
      instances.value = now.instances
      events.value = new Map(seen)
      promises.value = watched(
        promises.value,
        now.instances,
        seen.map(([, told]) => reignsOf(told)),
      )
      last = now
    })
  } catch (error) {
    refused.value = error instanceof CallError && error.code === 'unauthenticated'
    trouble.value = error instanceof CallError ? error.message : String((error as Error).message)
  }
}

/** Its events with those that are new. Whoever was lost is asked for all: it may have begun again. */
async function newsOf(name: string): Promise<readonly ClusterEvent[]> {
  const known = events.value.get(name) ?? []
  const more = await eventsSince(Number(known.at(-1)?.number ?? 0), name).catch(() => [])
  return more.length === 0 ? known : [...known, ...more]
}
