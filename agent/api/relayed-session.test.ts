// Tests pairing and authentication of relayed sessions, including attempts with a wrong code or key.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  decodeEndBody,
  FRAME_KIND,
  PAIRING_CHANNEL,
  RELAY_CLOSE,
  SESSION_PROLOGUE,
  TARGET_KIND,
} from '@skep/wire/agent/agent-relay.ts'
import { CLOSE } from '@skep/wire/agent/control-socket.ts'
import { SESSION_ID_BYTES, startExchange } from '@skep/wire/crypto/cpace.ts'
import {
  type Ciphers,
  deriveCiphers,
  newSecret,
  noiseInitiate,
  publicKeyOf,
} from '@skep/wire/crypto/noise.ts'
import { EncryptedChannel } from '@skep/wire/crypto/secure-channel.ts'
import { LOCAL_USER } from './auth/access.ts'
import { Devices } from './auth/devices.ts'
import { RelaySession, type RelaySessionOptions } from './relayed-session.ts'

const MINUTE_MS = 60_000
const SECRET = newSecret()

class Fixture {
  nowMs = 0
  readonly deviceLog: (string | null)[] = []
  readonly devices = new Devices({ stored: [], save: async () => {}, onChange: () => {} })
  private readonly options: RelaySessionOptions = {
    secret: SECRET,
    name: 'home',
    devices: this.devices,
    now: () => this.nowMs,
    attach: ({ device }, socket) => {
      this.deviceLog.push(device)
      socket.send('welcome')
      return { receive: (text) => socket.send(`you said ${text}`), onClose: () => this.deviceLog.push(null) }
    },
  }

  issuePairingCode(): string {
    return this.devices.issueCode(LOCAL_USER, this.nowMs).code
  }

  /** Runs one session. Returns the agent's messages and the close code and reason. */
  async runSession(
    first: Uint8Array,
    finish: (response: Uint8Array) => Ciphers,
    ...texts: readonly string[]
  ) {
    const received: string[] = []
    let end: [number, string] | null = null
    let sealed: EncryptedChannel | null = null
    const waiting: Uint8Array[] = []
    const page = new RelaySession(first, this.options, (kind, body) => {
      if (kind === FRAME_KIND.end) {
        const { code, reason } = decodeEndBody(body)
        end ??= [code, reason]
      } else if (sealed !== null) sealed.receive(body)
      else waiting.push(body)
    })
    if (waiting.length > 0) {
      sealed = new EncryptedChannel({
        ciphers: finish(waiting[0]!),
        maxMessageBytes: 10_000,
        send: (record) => page.handleFrame(FRAME_KIND.data, record),
        onMessage: (text) => received.push(text),
        onClose: (code, reason) => {
          end ??= [code, reason]
        },
      })
      for (const text of texts) sealed.send(text)
    }
    // The token is sent only after the device has been saved.
    await new Promise((resolve) => setImmediate(resolve))
    page.closeSilently()
    return { received, end: end as [number, string] | null }
  }

  handshakeWithKey(...texts: readonly string[]) {
    const { message, finish } = noiseInitiate(publicKeyOf(SECRET), SESSION_PROLOGUE)
    return this.runSession(
      Uint8Array.of(TARGET_KIND.key, ...message),
      (response) => finish(response)!.ciphers,
      ...texts,
    )
  }

  handshakeWithCode(code: string) {
    const session = crypto.getRandomValues(new Uint8Array(SESSION_ID_BYTES))
    const channel = new TextEncoder().encode(PAIRING_CHANNEL)
    const { share: ownShare, finish } = startExchange({ password: code, channel, session, isInitiator: true })
    const first = Uint8Array.of(TARGET_KIND.nameplate, ...session, ...ownShare)
    const request = JSON.stringify({ code: '', name: 'phone' })
    return this.runSession(first, (response) => deriveCiphers(finish(response)!, channel, true), request)
  }
}

const makeWrongCode = (code: string): string =>
  code.endsWith('7') ? `${code.slice(0, 7)}8` : `${code.slice(0, 7)}7`

test('exchanges a pairing code for a token that works until the device is revoked', async () => {
  const fixture = new Fixture()
  const { received } = await fixture.handshakeWithCode(fixture.issuePairingCode())
  const { token, name, agent } = JSON.parse(received[0]!) as Record<string, string>
  assert.deepEqual([name, agent], ['phone', 'home'])
  const second = await fixture.handshakeWithKey(token!, 'hello')
  assert.deepEqual(second.received, ['welcome', 'you said hello'])
  assert.deepEqual(fixture.deviceLog, ['phone', null])
  await fixture.devices.revoke('phone')
  const third = await fixture.handshakeWithKey(token!, 'hello')
  assert.deepEqual([third.received, third.end?.[0]], [[], CLOSE.unauthorized])
})

test('a pairing code is single-use, allows five attempts and expires after two minutes', async () => {
  const fixture = new Fixture()
  const used = fixture.issuePairingCode()
  await fixture.handshakeWithCode(used)
  assert.deepEqual((await fixture.handshakeWithCode(used)).end, [RELAY_CLOSE.code, 'used'])
  const guessed = fixture.issuePairingCode()
  for (let i = 0; i < 5; i++)
    assert.deepEqual((await fixture.handshakeWithCode(makeWrongCode(guessed))).end, [
      RELAY_CLOSE.code,
      'wrong',
    ])
  assert.deepEqual((await fixture.handshakeWithCode(guessed)).end, [RELAY_CLOSE.code, 'tries'])
  const expired = fixture.issuePairingCode()
  fixture.nowMs += 2 * MINUTE_MS
  assert.deepEqual((await fixture.handshakeWithCode(expired)).end, [RELAY_CLOSE.code, 'late'])
})

test("pairing by QR code requires both the agent's key and the correct code", async () => {
  const fixture = new Fixture()
  const request = { code: fixture.issuePairingCode(), name: 'phone', token: null }
  const rejected = await fixture.handshakeWithKey(
    JSON.stringify({ ...request, code: makeWrongCode(request.code) }),
  )
  assert.equal(JSON.parse(rejected.received[0]!).refused, 'wrong')
  assert.ok(JSON.parse((await fixture.handshakeWithKey(JSON.stringify(request))).received[0]!).token)
  const { message } = noiseInitiate(publicKeyOf(newSecret()), SESSION_PROLOGUE)
  const end = (
    await fixture.runSession(Uint8Array.of(TARGET_KIND.key, ...message), () =>
      assert.fail('the agent responded to an invalid handshake'),
    )
  ).end
  assert.equal(end?.[0], CLOSE.malformed)
})
