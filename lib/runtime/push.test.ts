// Tests Web Push against a fake TLS push service that decrypts messages as a browser would (RFC 8188, 8291,
// 8292).

import assert from 'node:assert/strict'
import { createPublicKey, verify } from 'node:crypto'
import { type TestContext, test } from 'node:test'
import { getCACertificates, setDefaultCACertificates } from 'node:tls'
import { type PushMessage, startPushService } from '@skep/testing/push-service.ts'
import { newPushKeys, type PushOptions, sendPushMessage } from './push.ts'
import { createCertificateAuthority } from './tls/certificate-authority.ts'

/** Starts a push service whose certificate is trusted for the duration of the test. */
async function startFakePushService(t: TestContext, status: number, responseBody = '') {
  const authority = createCertificateAuthority('push test', 2)
  const before = getCACertificates('default')
  setDefaultCACertificates([...before, authority.pair.cert])
  t.after(() => setDefaultCACertificates(before))
  const started = await startPushService(authority.issue({ names: ['localhost', '127.0.0.1'], days: 1 }))
  Object.assign(started.nextResponse, { status, body: responseBody })
  t.after(started.stop)
  return started
}

function permissivePushOptions(): PushOptions {
  return {
    keys: newPushKeys(),
    contact: 'mailto:admin@skep.example',
    checkAddress: () => null,
  }
}

test('sends a message that the browser can decrypt, with a valid VAPID signature', async (t) => {
  const { messages, subscription, port } = await startFakePushService(t, 201)
  const options = permissivePushOptions()
  const text = JSON.stringify({ kind: 'done', name: 'Película 🎬' })
  assert.deepEqual(await sendPushMessage(subscription('127.0.0.1'), text, 'topic', options), { kind: 'sent' })
  const [{ headers, body, text: read }] = messages as [PushMessage]
  assert.equal(read, text)
  assert.ok(!body.includes('done'))
  assert.equal(headers.topic, 'topic')
  const [, token, key] = /^vapid t=([^,]+), ?k=(.+)$/.exec(headers.authorization ?? '')!
  assert.equal(key, options.keys.publicKey)
  const [head, claims, signature] = token!.split('.') as [string, string, string]
  const point = Buffer.from(key!, 'base64url')
  const [x, y] = [point.subarray(1, 33), point.subarray(33)].map((half) => half.toString('base64url'))
  const publicKey = createPublicKey({ key: { kty: 'EC', crv: 'P-256', x: x!, y: y! }, format: 'jwk' })
  const signed = Buffer.from(`${head}.${claims}`)
  assert.ok(
    verify(
      'sha256',
      signed,
      { key: publicKey, dsaEncoding: 'ieee-p1363' },
      Buffer.from(signature, 'base64url'),
    ),
  )
  const payload = JSON.parse(Buffer.from(claims, 'base64url').toString())
  assert.equal(payload.aud, `https://127.0.0.1:${port}`)
  assert.equal(payload.sub, options.contact)
})

test('classifies responses as expired subscription, temporary failure or permanent failure', async (t) => {
  for (const [status, kind] of [
    [410, 'expired'],
    [404, 'expired'],
    [503, 'retry'],
    [429, 'retry'],
    [403, 'failed'],
    [302, 'failed'],
  ] as const) {
    const { messages, subscription } = await startFakePushService(t, status, 'x'.repeat(100_000))
    const pushed = await sendPushMessage(subscription('127.0.0.1'), 'text', 'topic', permissivePushOptions())
    assert.equal(pushed.kind, kind, String(status))
    assert.ok(!('reason' in pushed) || pushed.reason.length < 400)
    assert.equal(messages.length, 1, 'no redirect is followed')
  }
})

test('rejects forbidden addresses, names that resolve to them, and plain HTTP', async (t) => {
  const { messages, subscription } = await startFakePushService(t, 201)
  const options = { ...permissivePushOptions(), checkAddress: () => 'is a private address' }
  for (const [host, reason] of [
    ['127.0.0.1', /^127\.0\.0\.1 is a private address$/],
    // This is detected only after DNS resolution.
    ['localhost', /localhost resolves to (127\.0\.0\.1|::1), which is a private address/],
  ] as const) {
    const pushed = await sendPushMessage(subscription(host), 'text', 'topic', options)
    assert.equal(pushed.kind, 'failed')
    assert.match('reason' in pushed ? pushed.reason : '', reason)
  }
  const plain = {
    ...subscription('127.0.0.1'),
    endpoint: subscription('127.0.0.1').endpoint.replace('https', 'http'),
  }
  assert.equal((await sendPushMessage(plain, 'text', 'topic', permissivePushOptions())).kind, 'failed')
  assert.equal(messages.length, 0)
})
