// Keeps what the program at the interface knows up to date: our addresses and the denied networks. Refuses: a
// program that cannot be told: it is taken away at once, and ordinary sockets have everything then.

import type { StoreBuffers } from '../../swarm/layout.ts'
import { Store } from '../../swarm/store.ts'
import { Addresses } from './addresses.ts'
import { detach, type XdpPlace } from './attach.ts'
import { Denied } from './denied.ts'

/** Between two looks, milliseconds. */
const LOOK_MS = 1000

export type Held = {
  /** Datagrams from denied networks that no worker has seen. */
  dropped(): number
  /** The interface is as it was. */
  letGo(): void
}

export function hold(place: XdpPlace, hosts: readonly string[], buffers: StoreBuffers): Held {
  const addresses = new Addresses(place, hosts)
  const denied = new Denied(place, new Store(buffers))
  let held = true
  let dropped = 0
  const letGo = (): void => {
    clearInterval(timer)
    if (held) detach(place)
    held = false
  }
  const attempt = (call: () => void): void => {
    try {
      if (held) call()
    } catch {
      letGo()
    }
  }
  const look = (): void => {
    addresses.look()
    denied.look()
  }
  const count = (): void => {
    dropped = denied.dropped()
  }
  const timer = setInterval(() => attempt(look), LOOK_MS)
  timer.unref()
  attempt(look)
  return {
    dropped() {
      attempt(count)
      return dropped
    },
    letGo,
  }
}
