// Fuzz targets for uTP (BEP 29) and hole punching (BEP 55). A connection must survive any sequence of
// packets, send only valid ones, and release its memory when it closes.

import { UtpConnection } from '@skep/agent/network/utp/connection.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import { decodeHolePunch, encodeHolePunch } from '@skep/wire/bittorrent/hole-punch.ts'
import { decodeUtpPacket, writeUtpHeader } from '@skep/wire/bittorrent/utp.ts'
import { mutateBytes } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const BUDGET_BYTES = 4000
const STREAM = new Uint8Array(30_000)

/** Returns a packet whose numbers are close to those that the connection expects. */
function plausiblePacket(random: Random, type: number, ackNr: number): Uint8Array {
  return writeUtpHeader(random.bytes(30 + random.below(40)), {
    type,
    connectionId: 1,
    timestampMicros: random.nextUint32(),
    delayMicros: random.nextUint32(),
    windowBytes: random.pick([0, 1000, 2 ** 32 - 1]),
    seqNr: (0xfffc + random.below(8)) & 0xffff,
    ackNr: ackNr & 0xffff,
    selectiveAck: random.chance(0.5) ? random.bytes(random.below(8)) : null,
  })
}

export const UTP_TARGETS: readonly FuzzTarget[] = [
  defineTarget('uTP connections (BEP 29)', (random, keep) => {
    const budget = { freeBytes: BUDGET_BYTES }
    let [nowMs, closeCount] = [1, 0]
    const connection: UtpConnection = new UtpConnection({
      synOrReceiveId: random.chance(0.5) ? 1 : decodeUtpPacket(plausiblePacket(random, 4, 0))!,
      firstSeqNr: 0xfff8,
      budget,
      effects: {
        allocate: Buffer.allocUnsafe,
        sendDatagram(bytes) {
          if (decodeUtpPacket(bytes) === null) throw new Error('the connection sent a malformed packet')
        },
        onConnected: () => connection.write(STREAM),
        onData: () => random.chance(0.2) && connection.pause(),
        onClose: () => closeCount++,
      },
    })
    connection.open(nowMs, 10_000)
    for (let i = 0; i < 40; i++) {
      const valid = plausiblePacket(
        random,
        random.pick([0, 0, 0, 0, 2, 2, 2, 1, 4]),
        0xfff7 + random.below(2 + i),
      )
      const bytes = random.chance(0.2) ? mutateBytes(random, valid, 200) : valid
      keep(bytes)
      const packet = decodeUtpPacket(bytes)
      if (packet !== null) connection.receive(packet, nowMs)
      if (random.chance(0.2)) connection.resume()
      nowMs += random.pick([0, 1, 30, 700])
      connection.tick(nowMs)
    }
    connection.abort('the test ended')
    if (closeCount !== 1 || budget.freeBytes !== BUDGET_BYTES)
      throw new Error(`closed ${closeCount} times and kept ${BUDGET_BYTES - budget.freeBytes} bytes`)
  }),
  defineTarget('hole punch messages (BEP 55)', (random, keep) => {
    const address = random.pick(['192.0.2.1', '2001:db8::1'])
    const valid = encodeHolePunch(3, { kind: 'connect', address, port: 6881, errorCode: 0 })
    const bytes = mutateBytes(random, valid.subarray(1), 40)
    keep(bytes)
    const message = decodeHolePunch(bytes)
    // An error response repeats the endpoint, so every decoded message must be encodable.
    if (message !== null) encodeHolePunch(3, message)
  }),
]
