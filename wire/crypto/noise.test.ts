// Tests the handshakes against published test vectors: cacophony's for Noise, and the draft's for CPace.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startExchange } from './cpace.ts'
import { newSecret, noiseInitiate, noiseRespond, publicKeyOf } from './noise.ts'

const fromHex = (text: string): Uint8Array => Uint8Array.fromHex(text.replaceAll(/\s/g, ''))

test('Noise_NK_25519_ChaChaPoly_SHA256 matches the cacophony test vector', () => {
  const secret = fromHex('4a3acbfdb163dec651dfa3194dece676d437029c62a408b4c5ea9114246e4893')
  const messages = [
    [
      '4c756477696720766f6e204d69736573',
      'ca35def5ae56cec33dc2036731ab14896bc4c75dbb07a61f879f8e3afa4c79448134d00711fdb390a0d178fa008f6d47d2891e5ea18ae136c3b4c23ac384efb0',
    ],
    [
      '4d757272617920526f746862617264',
      '95ebc60d2b1fa672c1f46a8aa265ef51bfe38e7ccb39ec5be34069f1448088438ea16e3701bc0d77744f117bee22451c9afa7f4cdbbcff00c04a8ee0913c88',
    ],
    ['462e20412e20486179656b', 'a62de29ce27cb80245d440d986ed816c156e9d757d7008df2198b0'],
    ['4361726c204d656e676572', '174a35f11c689f4530d7208618e0564ae12f2f50ba8eb4df5382ff'],
    [
      '4a65616e2d426170746973746520536179',
      '337e475ebb8eae60f91974c4e455a5af38d1d8628d1803b160d60442874b0a1777',
    ],
    [
      '457567656e2042f6686d20766f6e2042617765726b',
      '047e80e060b7bb08b53c5a23dfe9920cae135b9d1dc6302fc475003062723700366346ac9d',
    ],
  ].map(([payload, sealed]) => ({ payload: fromHex(payload!), sealed: fromHex(sealed!) }))
  const [first, second, ...later] = messages
  const ephemeral = fromHex('893e28b9dc6ca8d611ab664754b8ceb7bac5117349a4439a6b0569da977c464a')
  const initiator = noiseInitiate(publicKeyOf(secret), 'John Galt', first!.payload, ephemeral)
  assert.deepEqual(initiator.message, first!.sealed)
  const responderEphemeral = fromHex('bbdb4cdbd309f1a1f2e1456967fe288cadd6f712d65dc7b7793d5e63da6b375b')
  const responder = noiseRespond(secret, 'John Galt', initiator.message, second!.payload, responderEphemeral)!
  assert.deepEqual(responder.payload, first!.payload)
  assert.deepEqual(responder.message, second!.sealed)
  const finished = initiator.finish(responder.message)!
  assert.deepEqual(finished.payload, second!.payload)
  for (const [i, { payload, sealed }] of later.entries()) {
    const [from, to] =
      i % 2 === 0 ? [finished.ciphers, responder.ciphers] : [responder.ciphers, finished.ciphers]
    assert.deepEqual(from.out.seal(payload), sealed)
    assert.deepEqual(to.in.open(sealed), payload)
  }
})

test('rejects a wrong key, a wrong prologue, an invalid key and a modified message', () => {
  const secret = newSecret()
  const { message, finish } = noiseInitiate(publicKeyOf(secret), 'a page')
  assert.equal(noiseRespond(newSecret(), 'a page', message), null)
  assert.equal(noiseRespond(secret, 'a relay', message), null)
  assert.equal(noiseRespond(secret, 'a page', new Uint8Array(48)), null)
  assert.equal(
    finish(
      noiseRespond(newSecret(), 'a page', noiseInitiate(publicKeyOf(newSecret()), 'a page').message)
        ?.message ?? new Uint8Array(48),
    ),
    null,
  )
  const { ciphers } = noiseRespond(secret, 'a page', message)!
  const sealed = ciphers.out.seal(Uint8Array.of(1))
  sealed[0]! ^= 1
  assert.equal(ciphers.in.open(sealed), null)
})

test("CPace matches the draft's ristretto255 test vector", () => {
  const session = {
    password: 'Password',
    channel: fromHex('0b415f696e69746961746f720b425f726573706f6e646572'),
    session: fromHex('7e4b4791d6a8ef019b936c79fb7f2c57'),
    associatedData: { initiator: 'ADa', responder: 'ADb' },
  }
  const first = startExchange(
    { ...session, isInitiator: true },
    fromHex('da3d23700a9e5699258aef94dc060dfda5ebb61f02a5ea77fad53f4ff0976d08'),
  )
  const second = startExchange(
    { ...session, isInitiator: false },
    fromHex('d2316b454718c35362d83d69df6320f38578ed5984651435e2949762d900b80d'),
  )
  assert.deepEqual(first.share, fromHex('d6bac480f2c386c394efc7c47adb9925dcd2630b64f240c50f8d0eec482b9157'))
  assert.deepEqual(second.share, fromHex('3ea7e0b19560d7c0b0f5734f63b955286dfa8232b5ebe63324e2d9e7433f7258'))
  const secret = fromHex(
    `b69effbf61b51d56401c0f65601abe428de8206feaaf0e32198896dcae7b35cd
     2b38950a39dfd5d4a79164614c2984f7daa460b588c1e80c3fa2068af7900447`,
  )
  assert.deepEqual(first.finish(second.share), secret)
  assert.deepEqual(second.finish(first.share), secret)
  assert.equal(first.finish(new Uint8Array(32)), null, 'the neutral element')
  assert.equal(first.finish(new Uint8Array(32).fill(255)), null, 'an invalid point')
  const wrongPassword = startExchange({ ...session, password: 'password', isInitiator: false })
  assert.notDeepEqual(first.finish(wrongPassword.share), wrongPassword.finish(first.share))
})
