// Compares the fair sharing of WebSockets with a model that counts all holders for each decision.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseAddress } from '@skep/wire/net/client-address.ts'
import * as fc from 'fast-check'
import { WebSocketSlots } from './websocket-slots.ts'

const CAPACITY = 8

function holderAt(network: number, host: number) {
  const address = network < 2 ? `192.0.${network}.${host}` : `2001:db8:${network}:${host}00::1`
  return { network, address, client: parseAddress(address)! }
}
type Holder = ReturnType<typeof holderAt>

function largestCount(holders: readonly Holder[], key: 'network' | 'address'): number {
  return Math.max(
    0,
    ...Map.groupBy(holders, (each) => each[key])
      .values()
      .map(({ length }) => length),
  )
}

test('a newcomer takes the newest slot of the largest address in the largest network, or in its own', async () => {
  const step = fc.record({ network: fc.nat(3), host: fc.nat(2), closes: fc.option(fc.nat(), { freq: 2 }) })
  await fc.assert(
    fc.property(fc.array(step, { minLength: 60, maxLength: 100 }), (steps) => {
      let model: Holder[] = []
      const evicted: Holder[] = []
      const slots = new WebSocketSlots<Holder>(CAPACITY, (holder) => evicted.push(holder))
      const inNetworkOf = ({ network }: Holder) => model.filter((each) => each.network === network)
      const atAddressOf = ({ address }: Holder) => model.filter((each) => each.address === address)
      for (const { network, host, closes } of steps) {
        const holder = holderAt(network, host)
        const own = inNetworkOf(holder)
        const isFull = model.length === CAPACITY
        const hasSmallNetwork = largestCount(model, 'network') >= own.length + 2
        const hasSmallAddress = largestCount(own, 'address') >= atAddressOf(holder).length + 2
        const isAdmitted = slots.tryAcquire(holder)
        assert.equal(isAdmitted, !isFull || hasSmallNetwork || hasSmallAddress)
        const victim = evicted.pop()
        assert.equal(victim !== undefined, isFull && isAdmitted)
        if (victim !== undefined) {
          if (hasSmallNetwork) assert.equal(inNetworkOf(victim).length, largestCount(model, 'network'))
          else assert.equal(victim.network, network)
          assert.equal(atAddressOf(victim).length, largestCount(inNetworkOf(victim), 'address'))
          assert.equal(victim, atAddressOf(victim).at(-1))
        }
        // The socket of an evicted holder closes too.
        const closed = [victim, closes === null ? undefined : model[closes % (4 * CAPACITY)]]
        for (const each of closed) if (each !== undefined) slots.release(each)
        model = [...model.filter((each) => !closed.includes(each)), ...(isAdmitted ? [holder] : [])]
        assert.deepEqual([...slots], model)
      }
    }),
    { numRuns: 50 },
  )
})
