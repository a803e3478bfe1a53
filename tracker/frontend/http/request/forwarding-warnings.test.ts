// Tests when the warnings about X-Forwarded-For appear and clear.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseAddress } from '@skep/wire/net/client-address.ts'
import { trust } from '../../../threads/fixtures/trusted-proxies.ts'
import { ForwardingWarnings } from './forwarding-warnings.ts'

function setUp() {
  const clock = { ms: 0 }
  const logged: string[] = []
  const proxies = trust(['10.0.0.1'])
  const warnings = new ForwardingWarnings(
    proxies,
    (warning) => logged.push(warning),
    () => clock.ms,
  )
  const send = (count: number, address: string, forwardedFor: string): string[] => {
    for (let i = 0; i < count; i++) warnings.observe(parseAddress(address)!, forwardedFor)
    return warnings.warnings()
  }
  return { clock, logged, proxies, warnings, send }
}

for (const [address, forwardedFor, pattern, corrected] of [
  ['10.0.0.1', '', /^the trusted proxy 10\.0\.0\.1 sends announces without/, []],
  ['fd00::2', '8.8.8.8', /^fd00::2 sends announces with X-Forwarded-For but is not trusted/, ['fd00::/8']],
] as const) {
  test(`warns about ${address} from its fifth announce until five minutes after its last, and logs once`, () => {
    const { clock, logged, warnings, send } = setUp()
    assert.deepEqual(send(4, address, forwardedFor), [])
    assert.match(send(1, address, forwardedFor).join(), pattern)
    clock.ms += 299_999
    assert.deepEqual(send(20, address, forwardedFor), logged)
    clock.ms += 299_999
    assert.equal(warnings.warnings().length, 1)
    clock.ms++
    assert.deepEqual(send(4, address, forwardedFor), [])
  })

  test(`clears the warning about ${address} when the trusted networks are corrected`, () => {
    const { proxies, warnings, send } = setUp()
    assert.equal(send(5, address, forwardedFor).length, 1)
    trust(corrected, proxies)
    assert.deepEqual(warnings.warnings(), [])
  })
}

test('does not warn about a working proxy, a direct client, or a public address that sends the header', () => {
  const { send } = setUp()
  assert.deepEqual(
    [send(9, '10.0.0.1', '8.8.8.8'), send(9, '10.0.0.2', ''), send(9, '8.8.4.4', '8.8.8.8')].flat(),
    [],
  )
})

test('remembers a limited number of addresses', () => {
  const { send, warnings } = setUp()
  for (let i = 0; i < 100; i++) send(5, `192.168.0.${i}`, '8.8.8.8')
  assert.equal(warnings.warnings().length, 16)
})
