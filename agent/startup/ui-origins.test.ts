// Tests the web UI origins that are offered to other devices.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { webUiOrigins } from './ui-origins.ts'

test('web UI origins use non-loopback addresses if there are any, and with TLS the names in the certificate', () => {
  const at = (host: string, certificateNames: string | null = null, extraHostNames: string[] = []) =>
    webUiOrigins({ host, port: 5550, extraHostNames, certificateNames })
  assert.deepEqual(at('127.0.0.1'), { origins: ['http://127.0.0.1:5550'], local: true })
  assert.deepEqual(at('192.0.2.1'), { origins: ['http://192.0.2.1:5550'], local: false })
  assert.deepEqual(at('192.0.2.1', 'DNS:nas.lan, IP Address:192.0.2.9', ['nas.lan']), {
    origins: ['https://nas.lan:5550'],
    local: false,
  })
  assert.ok(at('0.0.0.0').origins.every((origin) => !origin.includes('127.')) || at('0.0.0.0').local)
})
