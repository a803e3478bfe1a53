// Tests pairing and authentication of relayed sessions, including attempts with a wrong code or key.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  decodeEnd,
  FRAME,
  PAIRING_CHANNEL,
  RELAY_CLOSE,
  SESSION_PROLOGUE,
  TO,
} from '@skep/wire/agent/agent-relay.ts'
import { CLOSE } from '@skep/wire/agent/control-socket.ts'
import { SESSION_BYTES, share } from '@skep/wire/crypto/cpace.ts'
import { type Ciphers, ciphersOf, newSecret, noiseInitiate, publicOf } from '@skep/wire/crypto/noise.ts'
import { EncryptedChannel } from '@skep/wire/crypto/secure-channel.ts'
import { LOCAL_USER } from './auth/access.ts'
import { Devices } from './auth/devices.ts'
import { RelaySession, type RelaySessionOptions } from './relayed-session.ts'

const MINUTE_MS = 60_000
const SECRET = newSecret()

class Fixture {
  nowMs = 0
  readonly entered: (string | null)[] = []
  readonly devices = new Devices({ known: [], save: async () => {}, note: () => {} })
  private readonly calls: RelaySessionOptions = {
    ...{ secret: SECRET, name: 'home', devices: this.devices, now: () => this.nowMs },
    enter: ({ device }, socket) => {
      this.entered.push(device)
      socket.send('welcome')
      return { hear: (text) => socket.send(`you said ${text}`), closed: () => this.entered.push(null) }
    },
  }

  offer(): string {
    return this.devices.begin(LOCAL_USER, this.nowMs).code
  }

  /** Runs one session. Returns the agent's messages and the close code and reason. */
  async call(first: Uint8Array, finish: (answer: Uint8Array) => Ciphers, ...texts: readonly string[]) {
    const heard: string[] = []
    let end: [number, string] | null = null
    let sealed: EncryptedChannel | null = null
    const waiting: Uint8Array[] = []
    const page = new RelaySession(first, this.calls, (kind, body) => {
      if (kind === FRAME.end) {
        const { code, reason } = decodeEnd(body)
        end ??= [code, reason]
      } else if (sealed !== null) sealed.hear(body)
      else waiting.push(body)
    })
    if (waiting.length > 0) {
      sealed = new EncryptedChannel({
        ciphers: finish(waiting[0]!),
        mostBytes: 10_000,
        send: (record) => page.take(FRAME.data, record),
        heard: (text) => heard.push(text),
        closed: (code, reason) => {
          end ??= [code, reason]
        },
      })
      for (const text of texts) sealed.send(text)
    }
    // The token is sent only after the device has been saved.
    await new Promise((resolve) => setImmediate(resolve))
    page.gone()
    return { heard, end: end as [number, string] | null }
  }

  byKey(...texts: readonly string[]) {
    const { message, finish } = noiseInitiate(publicOf(SECRET), SESSION_PROLOGUE)
    return this.call(Uint8Array.of(TO.key, ...message), (answer) => finish(answer)!.ciphers, ...texts)
  }

  byCode(code: string) {
    const session = crypto.getRandomValues(new Uint8Array(SESSION_BYTES))
    const channel = new TextEncoder().encode(PAIRING_CHANNEL)
    const { share: own, finish } = share({ password: code, channel, session, begins: true })
    const first = Uint8Array.of(TO.plate, ...session, ...own)
    const request = JSON.stringify({ code: '', name: 'phone' })
    return this.call(first, (answer) => ciphersOf(finish(answer)!, channel, true), request)
  }
}

const wrongCode = (code: string): string =>
  code.endsWith('7') ? `${code.slice(0, 7)}8` : `${code.slice(0, 7)}7`

test('exchanges a pairing code for a token that works until the device is revoked', async () => {
  const w = new Fixture()
  const { heard } = await w.byCode(w.offer())
  const { token, name, agent } = JSON.parse(heard[0]!) as Record<string, string>
  assert.deepEqual([name, agent], ['phone', 'home'])
  const second = await w.byKey(token!, 'hello')
  assert.deepEqual(second.heard, ['welcome', 'you said hello'])
  assert.deepEqual(w.entered, ['phone', null])
  await w.devices.revoke('phone')
  const third = await w.byKey(token!, 'hello')
  assert.deepEqual([third.heard, third.end?.[0]], [[], CLOSE.unauthorized])
})

test('a pairing code is single-use, allows five attempts and expires after two minutes', async () => {
  const w = new Fixture()
  const used = w.offer()
  await w.byCode(used)
  assert.deepEqual((await w.byCode(used)).end, [RELAY_CLOSE.code, 'used'])
  const guessed = w.offer()
  for (let i = 0; i < 5; i++)
    assert.deepEqual((await w.byCode(wrongCode(guessed))).end, [RELAY_CLOSE.code, 'wrong'])
  assert.deepEqual((await w.byCode(guessed)).end, [RELAY_CLOSE.code, 'tries'])
  const late = w.offer()
  w.nowMs += 2 * MINUTE_MS
  assert.deepEqual((await w.byCode(late)).end, [RELAY_CLOSE.code, 'late'])
})

test("pairing by QR code requires both the agent's key and the correct code", async () => {
  const w = new Fixture()
  const request = { code: w.offer(), name: 'phone', token: null }
  const wrong = await w.byKey(JSON.stringify({ ...request, code: wrongCode(request.code) }))
  assert.equal(JSON.parse(wrong.heard[0]!).refused, 'wrong')
  assert.ok(JSON.parse((await w.byKey(JSON.stringify(request))).heard[0]!).token)
  const { message } = noiseInitiate(publicOf(newSecret()), SESSION_PROLOGUE)
  const end = (await w.call(Uint8Array.of(TO.key, ...message), () => assert.fail('the agent responded to an invalid handshake'))).end
  assert.equal(end?.[0], CLOSE.malformed)
})
