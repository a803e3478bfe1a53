// The faults that were injected into this replica, for its status. The main thread keeps them, because a
// fault can freeze the replica thread.

import type { InjectFaultRequest } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { monotonicMs } from '../../threads/state.ts'

export class InjectedFaults {
  private faults: { readonly request: InjectFaultRequest; readonly untilMs: number }[] = []

  /** Records a fault. It replaces the previous one of the same link, or of the same kind of own fault. */
  add(request: InjectFaultRequest): void {
    const others = this.faults.filter(
      ({ request: { own, member } }) => own !== request.own || member !== request.member,
    )
    this.faults = [...others, { request, untilMs: monotonicMs() + request.durationMs }]
  }

  /** Returns the active faults, each with its remaining time as the duration. */
  list(): InjectFaultRequest[] {
    const nowMs = monotonicMs()
    this.faults = this.faults.filter(({ untilMs }) => untilMs > nowMs)
    return this.faults.map(({ request, untilMs }) => ({ ...request, durationMs: Math.ceil(untilMs - nowMs) }))
  }

  clear(): void {
    this.faults = []
  }
}
