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
import { LOCAL_USER_PRINCIPAL } from './auth/access.ts'
import { DeviceRegistry } from './auth/devices.ts'
import { RelaySession, type RelaySessionOptions } from './relayed-session.ts'

const MINUTE_MS = 60_000
const AGENT_PRIVATE_KEY = newSecret()

class RelaySessionFixture {
  nowMs = 0
  clientNetwork = 'a'
  readonly attachedDeviceNames: (string | null)[] = []
  readonly devices = new DeviceRegistry({ stored: [], saveDevices: async () => {}, onDeviceChange: () => {} })
  private readonly options: RelaySessionOptions = {
    agentPrivateKey: AGENT_PRIVATE_KEY,
    agentName: 'home',
    devices: this.devices,
    now: () => this.nowMs,
    attachToControlServer: ({ deviceName }, socket) => {
      this.attachedDeviceNames.push(deviceName)
      socket.send('welcome')
      return {
        receive: (text) => socket.send(`you said ${text}`),
        onClose: () => this.attachedDeviceNames.push(null),
      }
    },
  }

  issuePairingCode(): string {
    return this.devices.issuePairingCode(LOCAL_USER_PRINCIPAL, this.nowMs).code
  }

  /** Runs one session. Returns the agent's messages and the close code and reason. */
  async runSession(
    first: Uint8Array,
    finish: (response: Uint8Array) => Ciphers,
    ...texts: readonly string[]
  ) {
    const received: string[] = []
    let end: [number, string] | null = null
    let encryptedChannel: EncryptedChannel | null = null
    const waiting: Uint8Array[] = []
    const session = new RelaySession(first, this.clientNetwork, this.options, (kind, body) => {
      if (kind === FRAME_KIND.end) {
        const { code, reason } = decodeEndBody(body)
        end ??= [code, reason]
      } else if (encryptedChannel !== null) encryptedChannel.receive(body)
      else waiting.push(body)
    })
    if (waiting.length > 0) {
      encryptedChannel = new EncryptedChannel({
        ciphers: finish(waiting[0]!),
        maxMessageBytes: 10_000,
        send: (record) => session.handleFrame(FRAME_KIND.data, record),
        onMessage: (text) => received.push(text),
        onClose: (code, reason) => {
          end ??= [code, reason]
        },
      })
      for (const text of texts) encryptedChannel.send(text)
    }
    // Wait for the agent to save the newly paired device, because it sends the token only after that.
    await new Promise((resolve) => setImmediate(resolve))
    session.closeWithoutEndFrame()
    return { received, end: end as [number, string] | null }
  }

  runSessionWithAgentKey(...texts: readonly string[]) {
    const { message, finish } = noiseInitiate(publicKeyOf(AGENT_PRIVATE_KEY), SESSION_PROLOGUE)
    return this.runSession(
      Uint8Array.of(TARGET_KIND.key, ...message),
      (response) => finish(response)!.ciphers,
      ...texts,
    )
  }

  runSessionWithPairingCode(code: string) {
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
  const fixture = new RelaySessionFixture()
  const { received } = await fixture.runSessionWithPairingCode(fixture.issuePairingCode())
  const { token, name, agent } = JSON.parse(received[0]!) as Record<string, string>
  assert.deepEqual([name, agent], ['phone', 'home'])
  const second = await fixture.runSessionWithAgentKey(token!, 'hello')
  assert.deepEqual(second.received, ['welcome', 'you said hello'])
  assert.deepEqual(fixture.attachedDeviceNames, ['phone', null])
  await fixture.devices.revoke('phone')
  const third = await fixture.runSessionWithAgentKey(token!, 'hello')
  assert.deepEqual([third.received, third.end?.[0]], [[], CLOSE.unauthorized])
})

test('a pairing code is single-use, allows five attempts per client and expires after two minutes', async () => {
  const fixture = new RelaySessionFixture()
  const used = fixture.issuePairingCode()
  await fixture.runSessionWithPairingCode(used)
  assert.deepEqual((await fixture.runSessionWithPairingCode(used)).end, [RELAY_CLOSE.code, 'used'])
  const guessed = fixture.issuePairingCode()
  for (let i = 0; i < 5; i++)
    assert.deepEqual((await fixture.runSessionWithPairingCode(makeWrongCode(guessed))).end, [
      RELAY_CLOSE.code,
      'wrong',
    ])
  assert.deepEqual((await fixture.runSessionWithPairingCode(guessed)).end, [RELAY_CLOSE.code, 'tries'])
  fixture.clientNetwork = 'b'
  assert.ok(JSON.parse((await fixture.runSessionWithPairingCode(guessed)).received[0]!).token)
  const expired = fixture.issuePairingCode()
  fixture.nowMs += 2 * MINUTE_MS
  assert.deepEqual((await fixture.runSessionWithPairingCode(expired)).end, [RELAY_CLOSE.code, 'late'])
})

test('unfinished handshakes count as attempts, and many networks cannot disable the other routes', () => {
  const { devices } = new RelaySessionFixture()
  devices.issuePairingCode(LOCAL_USER_PRINCIPAL, 0)
  const results = Array.from({ length: 1000 }, (_, i) =>
    devices.beginPairingHandshake({ route: 'relayPrefix', network: String(i) }, 0),
  )
  assert.equal(results.filter((result) => 'code' in result).length, 300)
  assert.ok('code' in devices.beginPairingHandshake({ route: 'relayKey', network: '0' }, 0))
})

test("pairing by QR code requires both the agent's key and the correct code", async () => {
  const fixture = new RelaySessionFixture()
  const request = { code: fixture.issuePairingCode(), name: 'phone', token: null }
  const rejected = await fixture.runSessionWithAgentKey(
    JSON.stringify({ ...request, code: makeWrongCode(request.code) }),
  )
  assert.equal(JSON.parse(rejected.received[0]!).refused, 'wrong')
  assert.ok(JSON.parse((await fixture.runSessionWithAgentKey(JSON.stringify(request))).received[0]!).token)
  const { message } = noiseInitiate(publicKeyOf(newSecret()), SESSION_PROLOGUE)
  const end = (
    await fixture.runSession(Uint8Array.of(TARGET_KIND.key, ...message), () =>
      assert.fail('the agent responded to an invalid handshake'),
    )
  ).end
  assert.equal(end?.[0], CLOSE.malformed)
})
